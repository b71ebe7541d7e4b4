/**
 * Waits for the locks in a repository, and removes those of dead jobs.
 *
 * `restic unlock` removes a lock that is 30 minutes old, or that has its own host name and a process ID that
 * does not exist. Each job has a unique host name, which identifies the host that started it. If that host
 * says that the job has ended, `unlock` runs under the job's host name. The age of a lock proves nothing,
 * because a clock can be wrong.
 */
import { createHash } from 'node:crypto';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { parseJson } from '../../../lib/json.js';
import type { Link, RequestRoute } from '../../../cluster/link/link.js';
import type { RepositoryAccess } from './access.js';
import type { ResticCommand, ResticCommands } from './commands.js';
import { hasProblem } from './restic.js';

const jobRoute: RequestRoute<string, boolean> = {
  name: 'restic-job',
  action: 'ask for the backups of',
  input: z.string().max(255),
  output: z.boolean(),
  timeoutMs: 10_000,
};

const lockShape = z.object({ time: z.string(), hostname: z.string(), pid: z.int() });

interface Lock extends z.infer<typeof lockShape> {
  /** When this process first saw it, by the monotonic clock. */
  readonly seenAt: number;
}

export interface LockDeps {
  readonly commands: Pick<ResticCommands, 'run' | 'read' | 'isRunning'>;
  readonly link: Pick<Link, 'hosts' | 'request' | 'serveRequest'>;
  readonly cluster: string;
  readonly node: string;
}

const MINUTE_MS = 60_000;
/** A running restic replaces its lock every 5 minutes. */
const ABANDONED_MS = 7 * MINUTE_MS;
/** From this age on, `restic unlock` removes any lock. */
const EXPIRED_MS = 30 * MINUTE_MS;
/** A lock of this age may expire before `unlock` reads it. */
const NEARLY_EXPIRED_MS = 25 * MINUTE_MS;
/** Caps the process ID for `unlock`. Its job never has a process with a higher ID. */
const MAX_PID = 500;
const MAX_ANSWER_BYTES = 1 << 20;

/**
 * Returns the prefix of the host names of a node's jobs. It includes the cluster, because two clusters can
 * share a repository and a node ID.
 */
export function lockOwnerOf(cluster: string, node: string): string {
  return `openebs-${createHash('sha256').update(`${cluster}/${node}`).digest('hex').slice(0, 16)}`;
}

/** Runs the commands that need a lock. */
export class RepositoryLocks {
  readonly #deps: LockDeps;
  /** The locks from the last listing, by repository URL and lock ID. */
  readonly #seen = new Map<string, ReadonlyMap<string, Lock>>();

  /** Tells other hosts about the jobs of this one until the signal aborts. */
  constructor(ctx: Ctx, deps: LockDeps) {
    this.#deps = deps;
    deps.link.serveRequest(ctx, jobRoute, (_ctx, { input }) =>
      Promise.resolve(deps.commands.isRunning(input)),
    );
  }

  /**
   * Runs a command as soon as it gets its lock, and returns its lines of standard error.
   * @throws RepositoryError; `locked` after about this many minutes
   */
  async run(
    ctx: Ctx,
    repository: RepositoryAccess,
    command: ResticCommand,
    minutes: number,
  ): Promise<readonly string[]> {
    let waits = false;
    for (let attempt = 0; ; attempt += 1) {
      const words = waits ? ['--retry-lock=1m', ...command.words] : command.words;
      try {
        return await this.#deps.commands.run(ctx, repository, { ...command, words, writes: true });
      } catch (reason) {
        if (!hasProblem(reason, 'locked') || attempt >= minutes) throw reason;
      }
      waits = !(await this.#removeDead(ctx, repository));
    }
  }

  /** Returns true if it has removed a lock. */
  async #removeDead(ctx: Ctx, repository: RepositoryAccess): Promise<boolean> {
    const removable: Lock[] = [];
    for (const lock of await this.#list(ctx, repository)) {
      const ageMs = Date.now() - Date.parse(lock.time);
      const isAbandoned = ageMs > EXPIRED_MS && performance.now() - lock.seenAt > ABANDONED_MS;
      const isRunning = await this.#askOwner(ctx, lock);
      if (isRunning === false || (isRunning === null && isAbandoned)) removable.push(lock);
      // `unlock` would also remove this lock, although its job may still be running.
      else if (ageMs > NEARLY_EXPIRED_MS) return false;
    }
    for (const { hostname, pid } of removable) {
      const asOwner = this.#ownerOf(hostname) !== undefined && { hostname, abovePid: Math.min(pid, MAX_PID) };
      await this.#deps.commands.run(ctx, repository, { words: ['unlock'], writes: true, ...asOwner });
      ctx.log.info({ repository: repository.name, job: hostname }, 'removed the lock of a dead job');
    }
    return removable.length > 0;
  }

  #ownerOf(hostname: string): string | undefined {
    const { cluster, link, node } = this.#deps;
    const nodes = [node, ...link.hosts().map((host) => host.node)];
    return nodes.find((one) => hostname.startsWith(`${lockOwnerOf(cluster, one)}-`));
  }

  /** Returns whether the job with this lock runs; null if its host is unknown or unavailable. */
  async #askOwner(ctx: Ctx, { hostname }: Lock): Promise<boolean | null> {
    const owner = this.#ownerOf(hostname);
    if (owner === undefined) return null;
    return this.#deps.link.request(ctx, owner, jobRoute, hostname).catch(() => null);
  }

  async #list(ctx: Ctx, repository: RepositoryAccess): Promise<Lock[]> {
    const read = (...words: string[]) =>
      this.#deps.commands.read(ctx, repository, { words }, MAX_ANSWER_BYTES);
    const readLock = async (id: string) => {
      const text = await read('cat', 'lock', id).catch((reason: unknown) => {
        // Its owner has just removed or replaced it.
        if (hasProblem(reason, 'failed')) return '';
        throw reason;
      });
      const { data } = lockShape.safeParse(parseJson(text));
      return data && { ...data, seenAt: performance.now() };
    };
    const locks = new Map<string, Lock>();
    for (const id of (await read('list', 'locks')).match(/^[0-9a-f]{64}$/gm) ?? []) {
      const lock = this.#seen.get(repository.url)?.get(id) ?? (await readLock(id));
      if (lock) locks.set(id, lock);
    }
    this.#seen.set(repository.url, locks);
    return [...locks.values()];
  }
}
