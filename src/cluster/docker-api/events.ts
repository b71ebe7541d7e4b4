/**
 * Merges the events of all hosts into one stream. It never reorders the events of one host, because Compose
 * uses the order to tell a restart from an exit.
 */
import { hash } from 'node:crypto';
import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import { linesOf } from '../../lib/lines.js';
import { RecentMap } from '../../lib/recent-map.js';
import { sleep } from '../../lib/sleep.js';
import { type ApiProxy, ANSWER_TIMEOUT_MS } from './api-proxy.js';
import type { Lookup } from './lookup.js';
import type { ApiRequest } from './request.js';

const PACE_MS = 2000;
const MAX_LINE_CHARS = 4 * 2 ** 20;
/** How many events of a host are remembered to detect duplicates. An engine keeps its last 256. */
const REMEMBERED = 512;

interface EventDeps {
  readonly lookup: Lookup;
  readonly proxy: ApiProxy;
}

interface MergeContext extends EventDeps {
  readonly request: ApiRequest;
  readonly response: ServerResponse;
  /** Seconds since 1970. A host that connects later starts here. */
  readonly since: string;
}

/**
 * Streams the events of all hosts to the client. Ends with the request's `until`, or when the signal aborts.
 */
export async function sendEvents(
  ctx: Ctx,
  deps: EventDeps,
  request: ApiRequest,
  response: ServerResponse,
): Promise<void> {
  const now = Date.now() / 1000;
  const since = request.query.get('since') ?? String(now);
  const merging = { proxy: deps.proxy, lookup: deps.lookup, request, response, since };
  const own = await deps.proxy.stream(ctx, deps.proxy.own(), eventsSince(request, null));
  response.writeHead(own.statusCode ?? 500, { 'content-type': 'application/json' }).flushHeaders();
  const until = Number(request.query.get('until') ?? Infinity);
  if (own.statusCode !== 200) for await (const chunk of own as AsyncIterable<Buffer>) response.write(chunk);
  else if (until <= now) await sendPast(ctx, merging, own);
  else await followAll(ctx, merging, own);
  response.end();
}

function eventsSince({ query, version }: ApiRequest, since: string | null) {
  const wanted = new URLSearchParams(query);
  if (since !== null) wanted.set('since', since);
  return { path: `/events?${wanted.toString()}`, version };
}

/** Sends the past events of all hosts, sorted by time. */
async function sendPast(ctx: Ctx, merging: MergeContext, first: IncomingMessage): Promise<void> {
  const { proxy, request, response } = merging;
  const limited = withDeadline(ctx, ANSWER_TIMEOUT_MS);
  const lists = proxy.hosts().map(async (host) => {
    const events: { readonly time: bigint; readonly line: string }[] = [];
    try {
      const isOwn = host.peer === null;
      const stream = isOwn ? first : await proxy.stream(limited, host, eventsSince(request, null));
      for await (const line of linesOf(stream, MAX_LINE_CHARS)) {
        const time = BigInt(/"timeNano":(\d+)/.exec(line ?? '')?.[1] ?? 0);
        if (line !== null) events.push({ time, line: withHost(merging, host, line) });
      }
    } catch {
      // The host is unavailable.
    }
    return events;
  });
  const all = (await Promise.all(lists)).flat();
  // Stable, so events of one host with the same time keep their order.
  all.sort((one, other) => Number(one.time - other.time));
  for (const { line } of all) response.write(line);
}

/** Follows the events of all hosts, including new hosts and those that were unavailable. */
async function followAll(ctx: Ctx, merging: MergeContext, first: IncomingMessage): Promise<void> {
  const { proxy, request } = merging;
  const isEndless = !request.query.has('until');
  const following = new Map<string, Promise<void>>();
  do {
    for (const host of proxy.hosts()) {
      if (following.has(host.node)) continue;
      const source = new EventSource(merging, host);
      following.set(host.node, source.follow(ctx, isEndless, host.peer === null ? first : null));
    }
    if (isEndless) await sleep(PACE_MS, ctx.signal);
  } while (isEndless && !ctx.signal.aborted);
  await following.get(proxy.own().node);
  await Promise.race([Promise.all(following.values()), sleep(ANSWER_TIMEOUT_MS, ctx.signal)]);
}

/** The events of one host. */
class EventSource {
  readonly #merging: MergeContext;
  readonly #host: EngineHost;
  readonly #sent = new RecentMap<string, true>(REMEMBERED);
  #since: string;

  constructor(merging: MergeContext, host: EngineHost) {
    this.#merging = merging;
    this.#host = host;
    this.#since = merging.since;
  }

  /**
   * Never rejects.
   * @param first the stream, if it is already open
   */
  async follow(ctx: Ctx, isEndless: boolean, first: IncomingMessage | null): Promise<void> {
    const { proxy, request } = this.#merging;
    let stream = first;
    do {
      try {
        stream ??= await proxy.stream(ctx, this.#host, eventsSince(request, this.#since));
        await this.#copy(ctx, stream);
      } catch {
        // The host is unavailable, or its engine restarts.
      }
      stream = null;
      if (isEndless) await sleep(PACE_MS, ctx.signal);
    } while (isEndless && !ctx.signal.aborted);
  }

  async #copy(ctx: Ctx, stream: IncomingMessage): Promise<void> {
    const { response } = this.#merging;
    for await (const line of linesOf(stream, MAX_LINE_CHARS)) {
      if (line === null || !this.#isNew(line)) continue;
      this.#since = /"time":(\d+)/.exec(line)?.[1] ?? this.#since;
      if (!response.write(withHost(this.#merging, this.#host, line)))
        await once(response, 'drain', { signal: ctx.signal });
    }
  }

  /** Detects duplicates: after a reconnect, the engine repeats the events of the last second. */
  #isNew(line: string): boolean {
    const digest = hash('sha256', line, 'base64');
    if (this.#sent.has(digest)) return false;
    this.#sent.set(digest, true);
    return true;
  }
}

/**
 * Matches an existing label with this name, for example from the image. It must be replaced, because a client
 * takes the later of two equal keys.
 */
const HOST_ATTRIBUTE = /(?<=[{,])"openebs\.host":"[^"\\]*(?:\\.[^"\\]*)*"/;

/** Adds the host, and remembers which containers it has. */
function withHost({ lookup }: MergeContext, host: EngineHost, line: string): string {
  const id = /"Type":"container".*?"ID":"([0-9a-f]{64})"/.exec(line)?.[1];
  if (id !== undefined) lookup.remember(id, host);
  const attribute = `"openebs.host":${JSON.stringify(host.name)}`;
  if (HOST_ATTRIBUTE.test(line)) return `${line.replace(HOST_ATTRIBUTE, () => attribute)}\n`;
  return `${line.replace('"Attributes":{', `$&${attribute},`).replace(`${attribute},}`, `${attribute}}`)}\n`;
}
