/**
 * A scheduler that runs as a separate program and listens on a unix socket, like Docker's plugins. Protocol:
 * docs/clustering.md. It only gets the hosts that pass the built-in filters, so it cannot break the rules of
 * the user. It can reject hosts.
 */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { createPluginClient } from '../../lib/plugin-client.js';
import { builtInScheduler, rankHosts } from './built-in.js';
import type { CandidateHost, Scheduler, HostVerdict, Workload } from './scheduler.js';

interface SchedulerOptions {
  /** Path on the host of the socket of an external scheduler; null for the built-in scheduler. */
  readonly path: string | null;
  readonly onFailure: 'built-in' | 'refuse';
  /** Translates a path on the host to the path that this process sees. */
  readonly view: (hostPath: string) => string;
}

/**
 * Returns the scheduler that the settings ask for: the built-in one, or an external one with or without a
 * fallback.
 */
export function createScheduler({ path, onFailure, view }: SchedulerOptions): Scheduler {
  if (path === null) return builtInScheduler;
  const external = createExternalScheduler({ path, socketPath: view(path) });
  return onFailure === 'refuse' ? external : withFallback(external);
}

/** How long a failed scheduler is skipped, so that not every volume waits for it. */
const RETRY_AFTER_MS = 10_000;

function withFallback(scheduler: Scheduler): Scheduler {
  let retryAt = 0;
  return {
    ...scheduler,
    async rank(ctx, workload, hosts) {
      if (performance.now() >= retryAt) {
        try {
          return await scheduler.rank(ctx, workload, hosts);
        } catch (err) {
          if (ctx.signal.aborted) throw err;
          ctx.log.warn(
            { err, workload: workload.name },
            'the external scheduler failed: using the built-in one',
          );
          retryAt = performance.now() + RETRY_AFTER_MS;
        }
      }
      return builtInScheduler.rank(ctx, workload, hosts);
    },
    check: (ctx: Ctx) =>
      scheduler.check(ctx).catch((reason: unknown) => {
        const { code, message } = AppError.from(reason);
        throw new AppError(code, `${message}; the built-in scheduler decides instead`, { cause: reason });
      }),
  };
}

/** The body of `/Scheduler.Rank`. */
interface RankRequest {
  readonly Workload: {
    readonly Kind: Workload['kind'];
    readonly Name: string;
    readonly From: string;
    readonly Pool: string;
    readonly Bytes: number;
  };
  readonly Nodes: readonly OfferedNode[];
}

interface OfferedNode {
  readonly ID: string;
  readonly Hostname: string;
  readonly Labels: Readonly<Record<string, string>>;
  readonly Volumes: number;
  readonly SizeBytes: number;
  readonly FreeBytes: number;
  readonly PromisedBytes: number;
}

interface ExternalSchedulerOptions {
  /** The socket on the host, for messages. */
  readonly path: string;
  /** The same socket as this process sees it. */
  readonly socketPath: string;
  readonly limitMs?: number;
}

const LIMIT_MS = 3000;
const answer = z.object({
  Nodes: z.array(z.object({ ID: z.string(), Reason: z.string().max(300).optional() })),
});

/** Creates a scheduler that asks the program at the socket, and fails if that program does. */
export function createExternalScheduler({
  path,
  socketPath,
  limitMs = LIMIT_MS,
}: ExternalSchedulerOptions): Scheduler {
  const plugin = createPluginClient({ socketPath, implementing: 'openebs.scheduler' });
  const ask = async (caller: Ctx, request: RankRequest) => {
    try {
      const reply = await plugin.call(withDeadline(caller, limitMs), '/Scheduler.Rank', request);
      return readOrder(reply, new Set(request.Nodes.map(({ ID }) => ID)));
    } catch (cause) {
      if (caller.signal.aborted) throw AppError.from(cause, 'canceled');
      const what =
        cause instanceof AppError
          ? cause.message
          : `no answer within ${String(limitMs / 1000)} s: check whether this program hangs or is overloaded`;
      throw new AppError('unavailable', `scheduler unix:${path}: ${what}`, { cause });
    }
  };
  return {
    decidesAll: true,
    async rank(ctx, workload, hosts) {
      const verdicts = rankHosts(workload, hosts);
      const possible = verdicts.filter(({ isPossible }) => isPossible);
      if (possible.length === 0) return verdicts;
      const answered = await ask(ctx, requestOf(workload, hosts, possible));
      return [...answered, ...verdicts.filter(({ isPossible }) => !isPossible)];
    },
    async check(ctx) {
      await ask(ctx, { Workload: { Kind: 'volume', Name: '', From: '', Pool: '', Bytes: 0 }, Nodes: [] });
    },
  };
}

function requestOf(
  workload: Workload,
  hosts: readonly CandidateHost[],
  possible: readonly HostVerdict[],
): RankRequest {
  const { kind, name, from, needs } = workload;
  const { pool = '', bytes = 0 } = needs.disk ?? {};
  const byId = new Map(hosts.map((host) => [host.id, host]));
  return {
    Workload: { Kind: kind, Name: name, From: from, Pool: pool, Bytes: bytes },
    Nodes: possible.flatMap(({ host }) => {
      const found = byId.get(host);
      if (!found) return [];
      const { sizeBytes = 0, freeBytes = 0, promisedBytes = 0 } = found.pools[pool] ?? {};
      return {
        ID: host,
        Hostname: found.hostname,
        Labels: found.labels,
        Volumes: found.volumes.length,
        SizeBytes: sizeBytes,
        FreeBytes: freeBytes,
        PromisedBytes: promisedBytes,
      };
    }),
  };
}

/** @throws `unavailable` for an answer that names a host twice, or a host that was not offered */
function readOrder(reply: unknown, offered: Set<string>): readonly HostVerdict[] {
  const parsed = answer.safeParse(reply);
  if (!parsed.success)
    throw new AppError('unavailable', 'its answer to /Scheduler.Rank is not {"Nodes":[{"ID":"..."}]}', {
      cause: parsed.error,
    });
  const chosen = parsed.data.Nodes.map(({ ID: host, Reason: reason = 'chosen by the scheduler' }) => {
    if (offered.delete(host)) return { host, isPossible: true, reason };
    throw new AppError(
      'unavailable',
      `its answer contains host ${host}, which was not offered or is named twice`,
    );
  });
  const rejected = [...offered].map((host) => ({
    host,
    isPossible: false,
    reason: 'rejected by the scheduler',
  }));
  return [...chosen, ...rejected];
}
