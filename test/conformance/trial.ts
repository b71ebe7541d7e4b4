/** The tools of a case: calls to the driver under test, unique volume names, and checks. */
import { RuleViolation, Connection, request, type Reply, type Shape } from './wire.js';

export interface VolumeMessage {
  readonly Name?: unknown;
  readonly Mountpoint?: unknown;
  readonly CreatedAt?: unknown;
  readonly Status?: unknown;
}

export interface Answer {
  /** True if the driver closed the connection without an answer. */
  readonly dropped: boolean;
  readonly status: number;
  /** The error as Docker reads it. Empty: success. */
  readonly err: string;
  readonly json: Readonly<Record<string, unknown>>;
  /** The call and its answer, for messages. */
  readonly took: string;
  readonly ms: number;
}

export type Options = Readonly<Record<string, unknown>> | null;
export type Method = 'Create' | 'Remove' | 'Mount' | 'Unmount' | 'Path' | 'Get' | 'List' | 'Capabilities';

export interface Settings {
  readonly socketPath: string;
  readonly prefix: string;
  readonly createOpts: Options;
  /** Replaces Docker's own time limits. */
  readonly limitMs: number | null;
  readonly idleMs: number;
  readonly volumes: number;
  readonly calls: number;
  readonly latencyBarMs: number;
}

/** Docker waits two minutes for these calls, and one minute for the others. */
const slowMethods: readonly string[] = ['Create', 'Mount'];
const shownLength = 160;

export function shorten(text: string, length = shownLength): string {
  const line = text.replace(/[\p{Cc}\p{Cf}]/gu, (char) => JSON.stringify(char).slice(1, -1));
  return line.length <= length ? line : `${line.slice(0, length)}... (${String(line.length)} characters)`;
}

/** The run was interrupted. This is no verdict on the driver. */
export class Interrupted extends Error {}

/**
 * All calls to the driver pass through this class, so a run can log them, interrupt them, and remove its
 * volumes.
 */
export class Trial {
  readonly settings: Settings;
  /** The last exchanges, oldest first. */
  readonly transcript: string[] = [];
  /** Names for which a Create was sent. The cleanup deletes a name when its volume no longer exists. */
  readonly touched = new Set<string>();
  /** Volume name -> the ID of each Mount call. The cleanup sends one Unmount for each. */
  readonly mounts = new Map<string, string[]>();
  readonly #open = new Set<Connection>();
  #names = 0;
  #stopped = false;

  constructor(settings: Settings) {
    this.settings = settings;
  }

  /** Interrupts the run: all calls fail until `resume`. */
  stop(): void {
    this.#stopped = true;
    this.hangUp();
  }

  resume(): void {
    this.#stopped = false;
  }

  hangUp(): void {
    for (const connection of this.#open) connection.close();
    this.#open.clear();
  }

  /** A new unique name. */
  name(): string {
    this.#names += 1;
    return `${this.settings.prefix}-${String(this.#names)}`;
  }

  id(): string {
    return Array.from({ length: 64 }, () => Math.floor(Math.random() * 16).toString(16)).join('');
  }

  limitMs(method: string): number {
    return this.settings.limitMs ?? (slowMethods.includes(method) ? 120_000 : 60_000);
  }

  async open(): Promise<Connection> {
    if (this.#stopped) throw new Interrupted('interrupted');
    const connection = await Connection.open(this.settings.socketPath);
    this.#open.add(connection);
    return connection;
  }

  /** Sends a call as Docker does. The body ends with a newline, as Go's encoder writes it. */
  call(method: Method, body: unknown = {}, shape: Shape = {}): Promise<Answer> {
    this.#rememberForCleanup(method, body);
    return this.post(method, `${JSON.stringify(body)}\n`, shape);
  }

  async post(method: Method, body: string | Buffer, shape: Shape = {}): Promise<Answer> {
    const connection = await this.open();
    try {
      return await this.on(connection, method, body, shape);
    } finally {
      connection.close();
      this.#open.delete(connection);
    }
  }

  /** Sends a call on an open connection, which stays open. */
  on(connection: Connection, method: Method, body: string | Buffer, shape: Shape = {}): Promise<Answer> {
    const verb = shape.method === undefined ? '' : `${shape.method} `;
    connection.send(request(`/VolumeDriver.${method}`, body, shape));
    return this.answer(connection, method, `${verb}${method} ${shorten(body.toString().trim())}`);
  }

  /** Reads the next answer. `sent` describes the request in the transcript. */
  async answer(connection: Connection, method: string, sent: string): Promise<Answer> {
    const start = performance.now();
    let reply: Reply | null;
    try {
      reply = await connection.next(this.limitMs(method));
    } catch (reason) {
      this.logExchange(`${sent} -> ${reason instanceof Error ? reason.message : String(reason)}`);
      throw reason;
    }
    if (this.#stopped) throw new Interrupted('interrupted');
    const ms = performance.now() - start;
    const got = reply
      ? `${String(reply.status)} ${shorten(reply.text.trim())}`
      : 'connection closed, no answer';
    this.logExchange(`${sent} -> ${got}`);
    return read(reply, { took: `${sent} -> ${got}`, ms });
  }

  logExchange(line: string): void {
    this.transcript.push(line);
    if (this.transcript.length > 200) this.transcript.shift();
  }

  create(name: string, opts: Options = this.settings.createOpts): Promise<Answer> {
    return this.call('Create', { Name: name, Opts: opts });
  }

  /** Creates a volume and returns its name. */
  async createVolume(opts: Options = this.settings.createOpts): Promise<string> {
    const name = this.name();
    ok(await this.create(name, opts));
    return name;
  }

  async mount(name: string, id = this.id()): Promise<string> {
    const answer = ok(await this.call('Mount', { Name: name, ID: id }));
    must(typeof answer.json['Mountpoint'] === 'string', 'Mount must return a Mountpoint', answer);
    return answer.json['Mountpoint'];
  }

  unmount(name: string, id: string): Promise<Answer> {
    return this.call('Unmount', { Name: name, ID: id });
  }

  remove(name: string): Promise<Answer> {
    return this.call('Remove', { Name: name });
  }

  /** The volume as Get returns it. Its Name must be the requested one. */
  async get(name: string): Promise<VolumeMessage> {
    const answer = ok(await this.call('Get', { Name: name }));
    const volume = answer.json['Volume'] as VolumeMessage | null | undefined;
    must(volume?.Name === name, `Get must return the volume ${shorten(name, 40)}`, answer);
    return volume;
  }

  async list(): Promise<readonly VolumeMessage[]> {
    const answer = ok(await this.call('List'));
    const volumes = answer.json['Volumes'] ?? [];
    must(Array.isArray(volumes), 'Volumes must be an array or null', answer);
    return volumes as VolumeMessage[];
  }

  async listed(name: string): Promise<readonly VolumeMessage[]> {
    return (await this.list()).filter((volume) => volume.Name === name);
  }

  /** Get must return the volume, and List must contain it once. */
  async present(name: string): Promise<void> {
    const { length } = await this.listed(name);
    must(
      length === 1,
      `List must contain ${shorten(name, 40)} once, but contains it ${String(length)} times`,
    );
    await this.get(name);
  }

  /** Neither Get nor List may return the volume. */
  async absent(name: string): Promise<void> {
    must((await this.listed(name)).length === 0, `List must not contain ${shorten(name, 40)}`);
    failed(await this.call('Get', { Name: name }), 'Get of an unknown volume must return Err');
  }

  /** Get and List must agree on whether the volume exists. Returns whether it does. */
  async agree(name: string): Promise<boolean> {
    if ((await this.listed(name)).length === 0) {
      await this.absent(name);
      return false;
    }
    await this.present(name);
    return true;
  }

  /** Called before the answer is known: a call without an answer may also leave a volume or a mount. */
  #rememberForCleanup(method: Method, body: unknown): void {
    const { Name, ID } = (body ?? {}) as { Name?: unknown; ID?: unknown };
    if (typeof Name !== 'string') return;
    if (method === 'Create') this.touched.add(Name);
    if (method === 'Mount' && typeof ID === 'string') this.expectMount(Name, ID);
  }

  expectMount(name: string, id: string): void {
    this.mounts.set(name, [...(this.mounts.get(name) ?? []), id]);
  }
}

function read(reply: Reply | null, { took, ms }: { took: string; ms: number }): Answer {
  if (!reply) return { dropped: true, status: 0, err: 'connection closed, no answer', json: {}, took, ms };
  const json = parse(reply, took);
  const { status } = reply;
  const err = json['Err'];
  if (status === 200) {
    const fits = err === undefined || err === null || typeof err === 'string';
    if (!fits) throw new RuleViolation(`Err must be a string: ${took}`);
    return { dropped: false, status, err: err ?? '', json, took, ms };
  }
  // If the status is not 200, Docker shows the Err of the answer, or the whole body if there is no Err.
  const text = typeof err === 'string' && err !== '' ? err : reply.text.trim();
  return { dropped: false, status, err: text === '' ? `status ${String(status)}` : text, json, took, ms };
}

function parse({ status, text }: Reply, took: string): Readonly<Record<string, unknown>> {
  try {
    const json: unknown = JSON.parse(text);
    if (typeof json === 'object' && json !== null && !Array.isArray(json))
      return json as Record<string, unknown>;
  } catch {
    // handled below
  }
  if (status === 200) throw new RuleViolation(`an answer with status 200 must be a JSON object: ${took}`);
  return {};
}

export function must(condition: boolean, rule: string, answer?: Answer): asserts condition {
  if (!condition) throw new RuleViolation(answer ? `${rule}: ${answer.took}` : rule);
}

export function ok(answer: Answer, rule = 'the call must succeed'): Answer {
  must(answer.err === '', rule, answer);
  return answer;
}

/** The driver must return an error message, which Docker shows to the user. */
export function failed(answer: Answer, rule = 'the driver must return Err'): Answer {
  must(!answer.dropped && answer.err !== '', rule, answer);
  return answer;
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Retries until `ask` succeeds. @throws its last error after the time limit */
export async function eventually(limitMs: number, ask: () => Promise<unknown>): Promise<void> {
  const until = performance.now() + limitMs;
  for (;;) {
    try {
      await ask();
      return;
    } catch (reason) {
      if (performance.now() > until || reason instanceof Interrupted) throw reason;
      await sleep(250);
    }
  }
}
