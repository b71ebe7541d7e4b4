/** Checks whether this host can use a Ceph pool now. It queries Ceph only on demand. */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { unlessAborted } from '../../../../lib/sleep.js';
import { few } from '../../../../lib/text.js';
import { CephError, type CephPool, commandToRenew, describeRefusedKey } from './ceph.js';
import type { CephClient } from './client.js';
import { FLAGS_QUERY, flagsOf, fullPoolCauseOf } from './full.js';
import { type ClusterSide, describeSuperseded, Ownership } from './ownership.js';
import { isDenied } from './permissions.js';

export const cephHealthShape = z.object({
  /**
   * `ok`, `unreachable` (no monitor answers), `slow` (reads or writes wait), `full` or `unusable`. Newer
   * versions may add states.
   */
  state: z.string(),
  /** The cause, and for `unusable` also the remedy. Empty if the state is `ok`. */
  problem: z.string(),
  /** Only for `full`, where it depends on the cause. */
  remedy: z.string().optional(),
  /** Of the RBD pool, within its quota; both 0 if they are not known. */
  sizeBytes: z.number(),
  freeBytes: z.number(),
});
/** The state of a Ceph pool, as one host sees it. */
export type CephHealth = z.infer<typeof cephHealthShape>;

const ANSWER_MS = 6000;
/** Includes the start of the client. */
export const CHECK_MS = 15_000;

const usage = z.object({
  pools: z.array(
    z.object({
      name: z.string(),
      stats: z.object({ stored: z.number(), max_avail: z.number(), quota_bytes: z.number() }),
    }),
  ),
});
const checks = z.object({
  checks: z.record(z.string(), z.object({ summary: z.object({ message: z.string() }) })),
});

/** Ceph's health checks which mean that some requests wait. */
const WAITING = ['PG_AVAILABILITY', 'SLOW_OPS'];

/** The answers of Ceph. The field of a failed query contains its error. */
export interface CephAnswers {
  readonly usage: unknown;
  readonly flags: unknown;
  readonly checks: unknown;
  /** The cluster that has marked the pool. Reading it needs an OSD. */
  readonly owner: string | AppError;
  /** Another side of this host's cluster has marked the pool. False if that is not known. */
  readonly isSuperseded: boolean;
}

/** What a host knows without Ceph. */
export interface HostFacts extends ClusterSide {
  /**
   * The host's volumes in the pool whose I/O hangs. Volumes use all OSDs, while the check reaches only one.
   */
  readonly stalled: readonly string[];
}

/** Asks monitors and OSDs. Takes at most `CHECK_MS`, and never rejects. */
export async function checkHealth(
  caller: Ctx,
  ceph: Pick<CephClient, 'ask' | 'run' | 'start'>,
  pool: CephPool,
  host: HostFacts,
): Promise<CephHealth> {
  const ctx = withDeadline(caller, CHECK_MS);
  const limit = { timeoutMs: ANSWER_MS };
  const ask = (command: Readonly<Record<string, string>>) => ceph.ask(ctx, pool, command, limit);
  try {
    // Starting the client needs no Ceph, so this distinguishes a missing client from a Ceph that does not
    // answer.
    await unlessAborted(ceph.start(caller), ctx.signal);
  } catch (reason) {
    const isStarting = ctx.signal.aborted;
    return unknownSpace(
      'unusable',
      isStarting ? 'its Ceph client has not started yet' : AppError.from(reason).message,
    );
  }
  const failure = (reason: unknown) => AppError.from(reason);
  const mark = new Ownership(ceph, pool);
  const [flags, usage, checks, owner, isSuperseded] = await Promise.all([
    ask(FLAGS_QUERY).catch(failure),
    ask({ prefix: 'df', detail: 'detail' }).catch(failure),
    ask({ prefix: 'health' }).catch(failure),
    mark.read(ctx, limit).catch(failure),
    mark.isSuperseded(ctx, host, limit).catch(() => false),
  ]);
  return judge(pool, host, { usage, flags, checks, owner, isSuperseded });
}

function unknownSpace(state: string, problem: string): CephHealth {
  return { state, problem, sizeBytes: 0, freeBytes: 0 };
}

/** Derives the health from Ceph's answers. A pure function. */
export function judge(pool: CephPool, host: HostFacts, answers: CephAnswers): CephHealth {
  const { name, rbdPool } = pool;
  if (answers.flags instanceof AppError) return judgeLogin(pool, answers.flags);
  if (answers.isSuperseded) return unknownSpace('unusable', describeSuperseded(pool));
  const flags = flagsOf(pool, answers.flags);
  if (flags === null)
    return unknownSpace(
      'unusable',
      `Ceph has no pool ${rbdPool} any more: if it was renamed, give it its name back. If it was deleted, restore the volumes of pool ${name} from backups`,
    );
  const space = spaceOf(rbdPool, answers.usage);
  const fullness = fullPoolCauseOf(pool, flags);
  if (fullness === null) return { ...space, ...judgeReads(pool, host, answers) };
  return { ...space, freeBytes: 0, state: 'full', ...fullness };
}

function judgeLogin(pool: CephPool, failure: AppError): CephHealth {
  const { monitors } = pool;
  if (isDenied(failure)) return unknownSpace('unusable', describeRefusedKey(pool));
  const why = failure instanceof CephError ? failure.message : `no monitor answers (${monitors.join(', ')})`;
  return unknownSpace('unreachable', why);
}

function spaceOf(rbdPool: string, answer: unknown): Pick<CephHealth, 'freeBytes' | 'sizeBytes'> {
  const stats = usage.safeParse(answer).data?.pools.find(({ name }) => name === rbdPool)?.stats;
  if (!stats) return { sizeBytes: 0, freeBytes: 0 };
  const { stored, max_avail: available, quota_bytes: quota } = stats;
  const sizeBytes = Math.min(stored + available, quota > 0 ? quota : Infinity);
  return { sizeBytes, freeBytes: Math.max(0, sizeBytes - stored) };
}

function judgeReads(
  pool: CephPool,
  { cluster, stalled }: HostFacts,
  { checks: answer, owner }: CephAnswers,
): Pick<CephHealth, 'problem' | 'state'> {
  const { name, replicated } = pool;
  const again = `run "${commandToRenew(pool)}"${replicated ? '' : ' again'}`;
  if (owner instanceof CephError)
    return { state: 'unusable', problem: `${owner.message}: ${again}, which tries each right` };
  const reported = checks.safeParse(answer).data?.checks ?? {};
  const causes = [
    ...(owner instanceof AppError
      ? [`the monitors answer, but a read takes more than ${String(ANSWER_MS / 1000)} s`]
      : []),
    ...(stalled.length > 0 ? [`an OSD does not answer the reads or writes of ${few(stalled)}`] : []),
    ...WAITING.flatMap((check) => reported[check]?.summary.message ?? []).map(
      (text) => `Ceph reports: ${text}`,
    ),
  ];
  if (causes.length > 0) return { state: 'slow', problem: causes.join('; ') };
  if (owner === (cluster ?? owner) || owner === '') return { state: 'ok', problem: '' };
  if (replicated)
    return { state: 'unusable', problem: `it is marked as that of another cluster of this plugin: ${again}` };
  return {
    state: 'unusable',
    problem: `another cluster of this plugin has taken the pool, and can delete its trash. If it has replaced this cluster, run "docker openebs pool rm --force ${name}" here. Otherwise ${again}, with --force`,
  };
}
