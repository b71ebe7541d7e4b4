/**
 * Sends the logs of this host's containers to a syslog receiver (RFC 5424, with the length in front as in RFC
 * 6587).
 *
 * Docker's own log files are the only durable buffer: after a restart, each log is read again from the last
 * line that was sent. If the receiver is unavailable, a limited number of lines is queued, and the oldest are
 * dropped.
 */
import { request } from 'node:http';
import { connect, isIP, type Socket } from 'node:net';
import path from 'node:path';
import { connect as connectTls } from 'node:tls';
import { z } from 'zod';
import type { Config } from '../../config/config.js';
import { readSettingFile } from '../../config/setting-file.js';
import type { Syslog } from '../../config/values.js';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { labelsOf } from '../../docker/container-labels.js';
import {
  type AskEngine,
  followLogs,
  type LogLine,
  type LogQuery,
  readJson,
  sizeOf,
} from '../../docker/container-logs.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { openHttp } from '../../lib/http-call.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { Queue } from '../../lib/queue.js';
import { RecentMap } from '../../lib/recent-map.js';
import { createBackoff, retryUntilDone } from '../../lib/retry.js';
import { isAborted, sleep, unlessAborted } from '../../lib/sleep.js';

const progressShape = z.object({ savedAt: z.string(), positions: z.record(z.string(), z.string()) });
type Progress = z.infer<typeof progressShape>;
export const progressFormat = new Format('syslog progress', progressShape);

export interface SyslogParts {
  readonly config: Pick<Config, 'dockerSocket' | 'syslog'>;
  readonly engine: Engine;
  readonly paths: HostPaths;
}

export interface SyslogTask {
  /** Resolves when the task has ended. */
  readonly closed: Promise<void>;
  /** Returns its problem for the status of this host, if it has one. */
  problems(): Readonly<Record<string, string>>;
}

/** Starts to send logs if SYSLOG is set, until the signal aborts. */
export function startSyslog(ctx: Ctx, { config, engine, paths }: SyslogParts): SyslogTask {
  const { caFile, to } = config.syslog;
  let sender: SyslogSender | null = null;
  const run = async () => {
    if (to === null) return;
    const [ca, { hostname }] = await retryUntilDone(ctx, 'prepare SYSLOG', () =>
      Promise.all([readSettingFile(paths, caFile), engine.info(ctx)]),
    );
    const file = paths.view(path.join(paths.state, 'syslog.json'));
    sender = new SyslogSender({ to, ca, hostname, file, engineSocket: paths.view(config.dockerSocket) });
    await sender.run(ctx);
  };
  return {
    closed: run().catch(() => undefined),
    problems: (): Readonly<Record<string, string>> => {
      const problem = sender?.problem() ?? null;
      return problem === null ? {} : { syslog: problem };
    },
  };
}

export interface SyslogDeps {
  readonly to: NonNullable<Syslog>;
  /** The certificate authority of the receiver. Without it, the public authorities are trusted. */
  readonly ca: Buffer | undefined;
  readonly hostname: string;
  readonly engineSocket: string;
  /** The file that remembers what was sent. */
  readonly file: string;
}

const MAX_WAITING_CHARS = 16 * 2 ** 20;
/** The maximum number of containers whose position is kept, including removed ones. */
const MAX_POSITIONS = 10_000;
const SAVE_MS = 5000;
/** A line reaches the queue within this time. */
const READ_MS = 60_000;
const CONNECT_MS = 10_000;
const IDLE_MS = 100;
const SYSLOG_LABEL = 'openebs.syslog';

/** Reads the logs of all containers, and sends them to one receiver. */
export class SyslogSender {
  readonly #deps: SyslogDeps;
  readonly #waiting = new Queue<LogLine>();
  #waitingChars = 0;
  /**
   * Container ID -> time of the last line that was sent or dropped. The most recently active container is
   * last.
   */
  readonly #positions = new RecentMap<string, string>(MAX_POSITIONS);
  /** Logs without a position are read from this time, in seconds since 1970. */
  #since = 0;
  readonly #startedAt = performance.now();
  #hasChanged = true;
  #lost = 0;
  #failure: string | null = null;

  constructor(deps: SyslogDeps) {
    this.#deps = deps;
  }

  /** Describes the problem for the status of this host. Null if all lines arrive. */
  problem(): string | null {
    const { url } = this.#deps.to;
    const lost = this.#lost === 0 ? '' : `${String(this.#lost)} lines of containers are lost`;
    if (this.#failure === null) return lost === '' ? null : `${lost}, because ${url} was unavailable`;
    const waiting = `${String(this.#waiting.size)} lines wait`;
    return `the receiver ${url} of SYSLOG does not answer (${this.#failure}): ${[waiting, lost].filter(Boolean).join(', ')}`;
  }

  /** Runs until the signal aborts. Never rejects. */
  async run(ctx: Ctx): Promise<void> {
    await this.#load();
    await Promise.all([this.#read(ctx), this.#send(ctx), this.#keepSaving(ctx)]);
    await this.#save(ctx, this.#progress());
  }

  async #read({ signal }: Ctx): Promise<void> {
    const ask = askEngine(this.#deps.engineSocket);
    const isWanted = unlessExcluded(ask, signal);
    const query = {
      since: String(this.#since),
      tail: '',
      follow: true,
      isWanted,
      positions: this.#positions,
      nameOf: ({ Names }: { readonly Names?: unknown }) =>
        String(Array.isArray(Names) ? Names[0] : '').replace(/^\//, ''),
    };
    for await (const line of followLogs(ask, query, signal)) {
      this.#waiting.push(line);
      this.#waitingChars += sizeOf(line);
      while (this.#waitingChars > MAX_WAITING_CHARS) {
        this.#finishFirst();
        this.#lost += 1;
      }
    }
  }

  /** Removes the first line that waits, and remembers its position. */
  #finishFirst(): void {
    const line = this.#waiting.first;
    if (!line) return;
    this.#waiting.removeFirst();
    this.#waitingChars -= sizeOf(line);
    this.#positions.set(line.id, line.time);
    this.#hasChanged = true;
  }

  async #send(ctx: Ctx): Promise<void> {
    const backoff = createBackoff({ minMs: 500, maxMs: 30_000 });
    while (!ctx.signal.aborted) {
      const socket = this.#open();
      const ended = new AbortController();
      // Abort a signal to end all waits for the socket. Racing them against one pending promise would leak
      // memory.
      socket.on('error', (reason) => {
        ended.abort(reason);
      });
      socket.once('close', () => {
        ended.abort(new AppError('unavailable', 'the receiver has closed the connection'));
      });
      try {
        const signal = AbortSignal.any([ctx.signal, ended.signal]);
        await this.#connected(ctx, socket, signal);
        backoff.reset();
        await this.#sendTo(socket, signal);
      } catch (reason) {
        if (this.#failure === null && !isAborted(ctx.signal))
          ctx.log.warn({ err: reason }, 'cannot send logs of containers; retrying');
        this.#failure = AppError.from(reason).message;
      }
      socket.destroy();
      await sleep(backoff.nextMs(), ctx.signal);
    }
  }

  #open(): Socket {
    const { ca, to } = this.#deps;
    const { host, port } = to;
    if (!to.isTls) return connect({ host, port });
    // TLS allows no address as the name of a server.
    return connectTls({ host, port, ca, ...(isIP(host) === 0 && { servername: host }) });
  }

  async #connected(ctx: Ctx, socket: Socket, signal: AbortSignal): Promise<void> {
    const connected = new Promise((resolve) => {
      socket.once(this.#deps.to.isTls ? 'secureConnect' : 'connect', resolve);
    });
    await unlessAborted(connected, withDeadline({ ...ctx, signal }, CONNECT_MS).signal);
    this.#failure = null;
    socket.setKeepAlive(true, CONNECT_MS).resume();
  }

  /** Sends until the signal aborts: this process stops, or the connection has ended. */
  async #sendTo(socket: Socket, signal: AbortSignal): Promise<never> {
    for (;;) {
      signal.throwIfAborted();
      const line = this.#waiting.first;
      if (!line) {
        await sleep(IDLE_MS, signal);
        continue;
      }
      await unlessAborted(write(socket, formatSyslog(line, this.#deps.hostname)), signal);
      // The line may have been dropped meanwhile, because too many were waiting.
      if (this.#waiting.first === line) this.#finishFirst();
    }
  }

  async #load(): Promise<void> {
    const saved = await readJsonFile(this.#deps.file, progressFormat, 'damaged').catch(() => null);
    for (const [id, time] of Object.entries(saved?.positions ?? {})) this.#positions.set(id, time);
    this.#since = Number(saved?.savedAt) || Date.now() / 1000;
  }

  /**
   * Saves each position with a delay: the kernel may still buffer the newest lines, and a power failure would
   * lose them.
   */
  async #keepSaving(ctx: Ctx): Promise<void> {
    while (!ctx.signal.aborted) {
      const progress = this.#hasChanged ? this.#progress() : null;
      await sleep(SAVE_MS, ctx.signal);
      if (progress !== null) await this.#save(ctx, progress);
    }
  }

  /** The content of the file for the lines that are sent now. */
  #progress(): Progress {
    this.#hasChanged = false;
    // The first line of a container can still be waiting, or not be read yet: then its log has no position.
    const oldest = Date.parse(this.#waiting.first?.time ?? '') || Date.now();
    const isReading = performance.now() - this.#startedAt < READ_MS;
    const savedAt = String(isReading ? this.#since : Math.max(this.#since, (oldest - READ_MS) / 1000));
    return { savedAt, positions: Object.fromEntries(this.#positions) };
  }

  async #save({ log }: Ctx, progress: Progress): Promise<void> {
    await writeJsonFile(this.#deps.file, progressFormat, progress).catch((err: unknown) => {
      log.debug({ err }, 'cannot save which logs were sent');
    });
  }
}

/**
 * Skips containers with the label `openebs.syslog=off`. Ignores the label if it comes from the image, so that
 * an image cannot hide its logs.
 */
function unlessExcluded(ask: AskEngine, signal: AbortSignal): LogQuery['isWanted'] {
  const isOff = (object: unknown) => labelsOf(object)[SYSLOG_LABEL] === 'off';
  /** By the ID of the container. */
  const inherits = new RecentMap<unknown, boolean>(MAX_POSITIONS);
  return async (container) => {
    if (!isOff(container)) return true;
    const { Id, Image, ImageID } = container;
    if (!inherits.has(Id)) {
      // After a failure, the next list of containers asks again.
      const path = `/images/${encodeURI(asText(ImageID ?? Image))}/json`;
      const image = await readJson(ask, path, signal).catch(() => null);
      if (image !== null) inherits.set(Id, isOff(image));
    }
    return inherits.get(Id) === true;
  };
}

const write = (socket: Socket, text: string) =>
  new Promise<void>((resolve, reject) => {
    socket.write(text, (reason) => {
      if (reason) reject(reason);
      else resolve();
    });
  });

const USER = 1 * 8;
const ERROR = 3;
const INFO = 6;

/** Formats a line as a syslog message, with its length in front. */
export function formatSyslog({ time, id, container, isError, text }: LogLine, hostname: string): string {
  const priority = `<${String(USER + (isError ? ERROR : INFO))}>1`;
  // The format allows six digits of a second, and 48 characters for the name of a program.
  const at = time.replace(/(\.\d{6})\d*Z$/, '$1Z');
  const message = [priority, at, hostname, container.slice(0, 48), id.slice(0, 12), '-', '-', text].join(' ');
  return `${String(Buffer.byteLength(message))} ${message}`;
}

const askEngine =
  (socketPath: string): AskEngine =>
  async (path, signal) => {
    const options = { socketPath, path, signal, agent: false, headers: { host: 'localhost' } };
    const answer = await openHttp(request, options);
    if (answer.statusCode === 200) return answer;
    const { message } = asObject(parseJson(String(await answer.setEncoding('utf8').toArray())));
    throw new AppError('unavailable', asText(message));
  };
