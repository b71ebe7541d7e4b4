/** Calls the server of the dashboard (../api.ts). */
import { useEffect, useState } from 'preact/hooks';
import type { Listing, OperationRow, Polling } from '../messages.js';

const SECRET = '#secret=';
/** A proxy can serve the dashboards of several clusters, each below its own path. */
const STORED = `secret ${location.pathname}`;
const NO_SERVER =
  'The dashboard does not answer. If its command has ended, start "docker openebs dashboard" again.';
/** Longer than the server waits for the plugin. */
const TIMEOUT_MS = 130_000;
/** The page repeats a failed request after this time, however rarely it needs a new answer. */
const RETRY_MS = 3000;
/** The same for an answer that lacks something. That request has also asked all sources that work. */
const COMPLETE_MS = 8000;

/** The secret of a link, until the server has judged it. Anybody can send a link with a wrong one. */
let linked: string | null = null;

/**
 * Moves the secret out of the address, where a screenshot would show it. The storage belongs to this port
 * alone.
 */
export function keepSecret(): void {
  if (!location.hash.startsWith(SECRET)) return;
  const secret = location.hash.slice(SECRET.length);
  if (localStorage.getItem(STORED) === null) storeSecret(secret);
  else linked = secret;
  history.replaceState(null, '', '#/');
}

/** Takes a secret, or the whole link that the command has printed. */
export function storeSecret(text: string): void {
  localStorage.setItem(STORED, text.split(SECRET).at(-1) ?? '');
}

/** The server has rejected the secret. */
class Unauthorized extends Error {}

export function pathOf(name: string, query: Readonly<Record<string, string>> = {}): string {
  return `api/${name}?${new URLSearchParams(query).toString()}`;
}

/** Sends a request. Rejects with a message for the user. */
export async function call<Answer>(method: 'GET' | 'POST', path: string): Promise<Answer> {
  return (await (await send(method, path)).json()) as Answer;
}

/** Lets the browser save the answer to a request. A link could not send the secret. */
export async function download(path: string, name: string): Promise<void> {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(await (await send('GET', path)).blob());
  link.download = name;
  link.click();
  setTimeout(() => {
    URL.revokeObjectURL(link.href);
  }, TIMEOUT_MS);
}

async function send(method: 'GET' | 'POST', path: string): Promise<Response> {
  const tried = linked;
  // A header with other characters would fail before the server can reject it.
  const secret = (tried ?? localStorage.getItem(STORED) ?? '').replaceAll(/[^!-~]/g, '');
  const headers = { authorization: `Bearer ${secret}` };
  const response = await fetch(path, { method, headers, signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(
    () => null,
  );
  if (tried !== null && response !== null && (response.ok || response.status === 401)) {
    if (linked === tried) linked = null;
    if (!response.ok) return send(method, path);
    storeSecret(tried);
  }
  if (response?.ok) return response;
  // Any other type comes from a proxy.
  const text = response?.headers.get('content-type')?.startsWith('text/plain') ? await response.text() : '';
  return Promise.reject(response?.status === 401 ? new Unauthorized(text) : new Error(text || NO_SERVER));
}

/** The last answer to a request, and the error of the last try. */
export interface Polled<Answer> {
  readonly value?: Answer | undefined;
  readonly error?: string | undefined;
  readonly needsSecret?: boolean;
}

/**
 * Repeats a request while the page is visible.
 * @param path null: sends none
 * @param version any change of it repeats the request at once
 * @param isPartial tells whether an answer lacks something because of an error
 */
export function usePolled<Answer>(
  path: string | null,
  everyMs: number,
  version = '',
  isPartial: (answer: Answer) => boolean = () => false,
): Polled<Answer> {
  const [polled, setPolled] = useState<Polled<Answer>>({});
  const isVisible = useFromEvent('visibilitychange', () => !document.hidden);
  useEffect(() => {
    if (!isVisible || path === null) return undefined;
    let [isWanted, timer] = [true, 0];
    const poll = async () => {
      const news: Polled<Answer> = await call<Answer>('GET', path).then(
        (value) => ({ value, error: undefined, needsSecret: false }),
        (reason: unknown) => ({
          error: (reason as Error).message,
          needsSecret: reason instanceof Unauthorized,
        }),
      );
      if (!isWanted) return;
      setPolled((before) => ({ ...before, ...news }));
      const limitMs = news.value === undefined ? RETRY_MS : isPartial(news.value) ? COMPLETE_MS : everyMs;
      timer = window.setTimeout(() => void poll(), Math.min(everyMs, limitMs));
    };
    void poll();
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [path, everyMs, version, isVisible]);
  return path === null ? {} : polled;
}

/** Repeats the request of a source, and does so at once when one of these operations ends. */
export function useSource<Answer extends Pick<Listing, 'problems'>>(
  path: string | null,
  { changedBy, everyMs }: Polling,
  operations: readonly OperationRow[],
): Polled<Answer> {
  const ended = operations.filter(
    ({ kind, state }) => state !== 'running' && (changedBy?.includes(kind) ?? true),
  );
  return usePolled<Answer>(path, everyMs, ended.at(-1)?.id, ({ problems }) => problems.length > 0);
}

/** Returns the result of `read`, and calls it again after each such event of the window. */
export function useFromEvent<Value>(event: string, read: () => Value): Value {
  const [value, setValue] = useState(read);
  useEffect(() => {
    const update = () => {
      setValue(read());
    };
    addEventListener(event, update);
    update();
    return () => {
      removeEventListener(event, update);
    };
  }, [event]);
  return value;
}

/** True if the value has been the same object for this long. */
export function useIsOld(value: unknown, afterMs: number): boolean {
  const [old, setOld] = useState<unknown>(null);
  useEffect(() => {
    const timer = setTimeout(() => {
      setOld(value);
    }, afterMs);
    return () => {
      clearTimeout(timer);
    };
  }, [value]);
  return old === value;
}
