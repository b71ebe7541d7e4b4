/**
 * Calls the URL of a notification, in the form that its service takes. No error contains more of the URL than
 * its host.
 */
import { request as requestHttp } from 'node:http';
import { request as requestHttps } from 'node:https';
import { urlToHttpOptions } from 'node:url';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import { openHttp, readText } from '../../lib/http-call.js';
import type { NotificationKind } from './notification-kinds.js';
import { joinLines, plain } from '../../lib/text.js';

/** What a notification says. */
export interface Notice {
  /**
   * - `outage`, `problem`: a problem has begun. With the first, applications are down.
   * - `resolved`: a problem has ended. For healthchecks: all have.
   * - `warning`, `event`, `success`: something has happened that has no end, such as a failover or a backup.
   */
  readonly outcome: 'outage' | 'problem' | 'resolved' | 'warning' | 'event' | 'success' | 'test';
  /** Further fields for a webhook. `event` says what has happened. */
  readonly fields?: Readonly<Record<string, string>>;
  readonly text: string;
}

interface Call {
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

interface Service {
  callFor(url: URL, notice: Notice): Call;
  /** True if the service has ignored the call, although its status says success. */
  hasIgnored(answer: string): boolean;
}

const TIMEOUT_MS = 10_000;
const MAX_ANSWER_BYTES = 64 * 1024;
/** ntfy turns a message of more than 4,096 bytes into an attachment. */
const MAX_NTFY_BYTES = 4000;

const services: Readonly<Record<NotificationKind, Service>> = {
  healthchecks: {
    // Only problems change the state of the check.
    callFor(url, { outcome, text }) {
      const suffixes: Partial<Record<Notice['outcome'], string>> = {
        outage: '/fail',
        problem: '/fail',
        resolved: '',
      };
      const target = new URL(url);
      target.pathname = url.pathname.replace(/\/$/, '') + (suffixes[outcome] ?? '/log');
      return { url: target, headers: {}, body: text };
    },
    hasIgnored: (answer) => answer.startsWith('OK ('),
  },
  ntfy: {
    callFor(url, { outcome, text }) {
      const headers = {
        success: { title: 'openebs: success', priority: 'low' },
        outage: { title: 'openebs: outage', priority: 'urgent', tags: 'rotating_light' },
        problem: { title: 'openebs: problem', priority: 'high', tags: 'warning' },
        resolved: { title: 'openebs: resolved', tags: 'white_check_mark' },
        warning: { title: 'openebs: warning', priority: 'high', tags: 'warning' },
        event: { title: 'openebs' },
        test: { title: 'openebs: test' },
      };
      return { url, headers: headers[outcome], body: Buffer.from(text).toString('utf8', 0, MAX_NTFY_BYTES) };
    },
    hasIgnored: () => false,
  },
  webhook: {
    callFor(url, { fields, outcome, text }) {
      const body = JSON.stringify({ event: outcome, ...fields, text });
      return { url, headers: { 'content-type': 'application/json' }, body };
    },
    hasIgnored: () => false,
  },
};

/**
 * Checks the URL of a notification.
 * @throws `invalid_argument`
 */
export function parseNotificationUrl(text: string): URL {
  const url = URL.parse(text.trim());
  if (url !== null && ['http:', 'https:'].includes(url.protocol)) return url;
  throw new AppError('invalid_argument', 'the URL is invalid: it must begin with https:// or http://');
}

/**
 * Sends the notice once.
 * @throws `unavailable` if a later call may succeed; `conflict` if the service rejects it
 */
export async function callService(ctx: Ctx, kind: NotificationKind, url: URL, notice: Notice): Promise<void> {
  const service = services[kind];
  const { status, answer } = await post(ctx, service.callFor(url, escaped(notice)));
  const answered = `${url.host} has answered with status ${String(status)}`;
  if (status >= 500 || status === 429) throw new AppError('unavailable', answered);
  if (status >= 300) throw new AppError('conflict', `${answered}: check the URL`);
  if (service.hasIgnored(answer))
    throw new AppError(
      'conflict',
      `${url.host} has ignored the call: check the URL, and the limits of the check`,
    );
}

/** Receivers show the text as it is, and a part of it may come from another host. */
function escaped({ fields = {}, outcome, text }: Notice): Notice {
  const pairs = Object.entries(fields).map(([name, value]) => [name, plain(value)] as const);
  return { outcome, fields: Object.fromEntries(pairs), text: joinLines(text.split('\n')) };
}

interface Answer {
  readonly status: number;
  readonly answer: string;
}

async function post(ctx: Ctx, { url, headers, body }: Call): Promise<Answer> {
  const { signal } = withDeadline(ctx, TIMEOUT_MS);
  const send = url.protocol === 'https:' ? requestHttps : requestHttp;
  const allHeaders = { 'content-type': 'text/plain; charset=utf-8', ...headers };
  try {
    const options = { ...urlToHttpOptions(url), method: 'POST', headers: allHeaders, agent: false, signal };
    const response = await openHttp(send, options, body);
    return {
      status: response.statusCode ?? 0,
      answer: await readText(response, 'the answer', MAX_ANSWER_BYTES),
    };
  } catch (reason) {
    ctx.signal.throwIfAborted();
    // The message of the error may quote the URL.
    const { code = 'invalid answer' } = reason as NodeJS.ErrnoException;
    const cause = signal.aborted ? `no answer within ${formatDuration(TIMEOUT_MS)}` : code;
    throw new AppError('unavailable', `cannot call ${url.host}: ${cause}`);
  }
}
