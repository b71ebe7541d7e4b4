/** The Ceph client of this host: runs each program in the client's container, which starts on first need. */
import { type Ctx, withDeadline } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { Slots } from '../../../../lib/slots.js';
import {
  type Ceph,
  cephConfig,
  CephError,
  type CephOptions,
  type CephPool,
  type CephResult,
  lateError,
} from './ceph.js';
import { ClientContainer, type ClientContainerOptions } from './client-container.js';
import { runInClient, type ClientProgram } from './protocol.js';

export interface CephClientOptions extends ClientContainerOptions {
  /** The Ceph pools of the cluster, from memory. */
  readonly pools: () => readonly CephPool[];
  readonly isBeingTakenDown?: (() => boolean) | undefined;
}

export interface CephClient extends Ceph {
  /**
   * Starts the container unless it runs. Does not wait for programs that hang.
   * @throws `unavailable` if this host has no client
   */
  readonly start: (ctx: Ctx) => Promise<void>;
  /**
   * Asks the monitors until their answer differs from `last`, and returns it as text. It stays connected
   * meanwhile, without a time limit. It does not start the container, so it never works against a stop of the
   * engine or of the cluster.
   * @throws like `Ceph.ask`
   */
  readonly awaitAnswer: (
    ctx: Ctx,
    pool: CephPool,
    command: Readonly<Record<string, unknown>>,
    last: string,
  ) => Promise<string>;
  /**
   * Keeps the container running while the cluster has a Ceph pool, so that a failover does not wait for the
   * import of the image. Removes it after the last pool. Call it regularly.
   */
  readonly maintain: (ctx: Ctx) => Promise<void>;
}

const TIMEOUT_MS = 20_000;
/** Long enough for the engine to import the image. It does not count towards the time of a program. */
const START_MS = 180_000;
/**
 * How many programs of each kind run at once for one pool. Each program has up to 20 threads, and the
 * container may have 1,024, so a pool that hangs leaves threads for the others. Four kinds have separate
 * slots:
 * - captures, because writers are blocked until they end;
 * - queries, because the monitors can explain why the disks hang;
 * - rollbacks, because in a full pool they wait until something is deleted;
 * - removals of snapshots, because containers may be waiting for them.
 */
const AT_ONCE = { capture: 6, query: 2, short: 6, long: 3, rollback: 2, snapshotRemoval: 2 } as const;
type Kind = keyof typeof AT_ONCE;
/** All other programs yield the processor to captures. One `status` alone starts a dozen of them. */
const NICENESS = 10;

const MONITOR_PROGRAM = 'openebs-ceph-mon';
/** A command needs neither a cache nor many threads. */
const SETTINGS = { ms_async_op_threads: '1', rbd_cache: 'false' };

/** Creates the client. It starts nothing before its first call. */
export function createCeph(options: CephClientOptions): CephClient {
  const container = new ClientContainer(options);
  const runner = new Runner(container);
  const hasPools = () => options.pools().length > 0;
  const mustRun = async (ctx: Ctx, pool: CephPool, command: readonly string[], how?: CephOptions) => {
    const result = await runner.run(ctx, pool, command, how);
    if (result.code !== 0) throw new CephError(pool, result);
    return result.stdout.toString();
  };
  return {
    pools: options.pools,
    find: (name) => options.pools().find((pool) => pool.name === name),
    run: (ctx, pool, command, how) => runner.run(ctx, pool, command, how),
    rbd: (ctx, pool, args, how) => mustRun(ctx, pool, ['rbd', ...args], how),
    async ask(ctx, pool, command, how) {
      const answer = await mustRun(ctx, pool, queryOf(command), how);
      return answer.trim() === '' ? null : (JSON.parse(answer) as unknown);
    },
    async awaitAnswer(ctx, pool, command, last) {
      const program = programOf(pool, 'query', [...queryOf(command), last], '');
      const result = (await runInClient(container.socket, program, ctx.signal)) ?? rejectSilentContainer();
      if (result.code !== 0) throw new CephError(pool, result);
      return result.stdout.toString();
    },
    start: (ctx) => container.start(withDeadline(ctx, START_MS)),
    async maintain(ctx) {
      if (options.isBeingTakenDown?.() === true) return;
      if (hasPools()) await container.repair(ctx);
      else await container.removeUnless(ctx, () => hasPools() || runner.isBusy);
    },
  };
}

class Runner {
  readonly #container: ClientContainer;
  readonly #slots = new Map<string, Slots>();
  #calls = 0;

  constructor(container: ClientContainer) {
    this.#container = container;
  }

  async run(
    ctx: Ctx,
    pool: CephPool,
    command: readonly string[],
    how: CephOptions = {},
  ): Promise<CephResult> {
    this.#calls += 1;
    try {
      if (!this.#container.isCurrent) await this.#container.start(withDeadline(ctx, START_MS));
      const result = await this.#runInTime(ctx, pool, command, how);
      if (result) return result;
      await this.#container.start(withDeadline(ctx, START_MS));
      return (await this.#runInTime(ctx, pool, command, how)) ?? rejectSilentContainer();
    } finally {
      this.#calls -= 1;
    }
  }

  get isBusy(): boolean {
    return this.#calls > 0;
  }

  async #runInTime(
    ctx: Ctx,
    pool: CephPool,
    command: readonly string[],
    { input = '', timeoutMs = TIMEOUT_MS }: CephOptions,
  ): Promise<CephResult | null> {
    const { signal } = timeoutMs === Infinity ? ctx : withDeadline(ctx, timeoutMs);
    const kind = kindOf(command, timeoutMs);
    const program = programOf(pool, kind, command, input);
    const slots = this.#slotsOf(pool, kind);
    try {
      return await slots.run(signal, () => runInClient(this.#container.socket, program, signal));
    } catch (cause) {
      throw signal.aborted ? lateError(ctx, pool, cause) : AppError.from(cause);
    }
  }

  #slotsOf({ name, user }: CephPool, kind: Kind): Slots {
    const key = `${kind} ${name} ${user}`;
    const slots = this.#slots.get(key) ?? new Slots(AT_ONCE[kind]);
    this.#slots.set(key, slots);
    return slots;
  }
}

function queryOf(command: Readonly<Record<string, unknown>>): string[] {
  return [MONITOR_PROGRAM, JSON.stringify({ format: 'json', ...command })];
}

function kindOf([program, noun, verb]: readonly string[], timeoutMs: number): Kind {
  if (program === MONITOR_PROGRAM) return 'query';
  if (noun === 'snap' && verb === 'create') return 'capture';
  if (noun === 'snap' && verb === 'rollback') return 'rollback';
  if (noun === 'snap' && verb === 'rm') return 'snapshotRemoval';
  return timeoutMs === Infinity ? 'long' : 'short';
}

function programOf(
  pool: CephPool,
  kind: Kind,
  command: readonly string[],
  input: string | Buffer,
): ClientProgram {
  return {
    command,
    environment: {
      CEPH_CONF: 'ceph.conf',
      CEPH_ARGS: `--id=${pool.user}`,
      CEPH_USER: pool.user,
      NICENESS: String(kind === 'capture' ? 0 : NICENESS),
    },
    files: [
      { path: 'ceph.conf', content: cephConfig(pool, SETTINGS) },
      { path: 'input', content: input },
    ],
  };
}

function rejectSilentContainer(): never {
  throw new AppError(
    'unavailable',
    'the container openebs-ceph does not answer: check its log (docker logs)',
  );
}
