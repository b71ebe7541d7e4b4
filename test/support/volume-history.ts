/**
 * Records the calls of several clients to volumes, and checks with linearize.ts that they are linearizable.
 */
import { type Model, type TimedCall, unexplained as judge } from './linearize.js';

export type Operation = 'create' | 'mount' | 'unmount' | 'remove' | 'get';

export interface Call extends TimedCall {
  readonly operation: Operation;
  /** Used by mount and unmount. */
  readonly mountId: string;
  /** `ok` or an error code. For get: `absent` or the number of mounts. */
  readonly outcome: string;
}

interface Volume {
  readonly exists: boolean;
  /** Count for each mount id. Mount ids with a count of zero are left out. */
  readonly mounts: Readonly<Record<string, number>>;
}

const total = ({ mounts }: Volume) => Object.values(mounts).reduce((sum, count) => sum + count, 0);

function changeCount(volume: Volume, mountId: string, change: number): Volume {
  const count = Math.max(0, (volume.mounts[mountId] ?? 0) + change);
  const others = Object.entries(volume.mounts).filter(([id]) => id !== mountId);
  const mounts = Object.fromEntries([...others, ...(count > 0 ? [[mountId, count] as const] : [])].sort());
  return { exists: true, mounts };
}

/** Returns the outcome of a call in this state, and the state after it. */
function apply(volume: Volume, { operation, mountId }: Call): [outcome: string, after: Volume] {
  switch (operation) {
    case 'create':
      return ['ok', { ...volume, exists: true }];
    case 'mount':
      return volume.exists ? ['ok', changeCount(volume, mountId, 1)] : ['not_found', volume];
    case 'unmount':
      return ['ok', volume.exists ? changeCount(volume, mountId, -1) : volume];
    case 'remove':
      return total(volume) > 0 ? ['in_use', volume] : ['ok', { exists: false, mounts: {} }];
    case 'get':
      return [volume.exists ? String(total(volume)) : 'absent', volume];
  }
}

const model: Model<Call, Volume> = {
  initial: { exists: false, mounts: {} },
  after(volume, call) {
    const [outcome, after] = apply(volume, call);
    return outcome === call.outcome ? after : undefined;
  },
  isRead: ({ operation, outcome }) => operation === 'get' || outcome !== 'ok',
  describe: ({ operation, mountId, outcome }) => `${operation} ${mountId} -> ${outcome}`,
};

/**
 * Returns null if some order of the calls explains their outcomes, otherwise a description. The volume is
 * absent at first.
 */
export const unexplained = (calls: readonly Call[]): string | null => judge(calls, model);

export interface PlannedCall {
  readonly volume: string;
  readonly operation: Operation;
  readonly mountId: string;
}

/** A mount id that no client mounts with. */
export const nobody = 'nobody';

/**
 * Runs all clients in parallel, and the calls of one client one after another. Returns the calls of each
 * volume. Like an engine, a client unmounts only what it has mounted: its other unmounts use an unknown mount
 * id.
 */
export async function runClients(
  clients: readonly (readonly PlannedCall[])[],
  ask: (call: PlannedCall) => Promise<string>,
): Promise<Map<string, Call[]>> {
  const history = new Map<string, Call[]>();
  let clock = 0;
  await Promise.all(
    clients.map(async (plan) => {
      const mounted = new Set<PlannedCall>();
      for (const call of plan) {
        const planned = call.operation === 'unmount' ? planUnmount(mounted, call) : call;
        const begin = clock++;
        const outcome = await ask(planned);
        if (planned.operation === 'mount' && outcome === 'ok') mounted.add(planned);
        const done: Call = { ...planned, begin, end: clock++, outcome };
        history.set(planned.volume, [...(history.get(planned.volume) ?? []), done]);
      }
    }),
  );
  return history;
}

function planUnmount(mounted: Set<PlannedCall>, call: PlannedCall): PlannedCall {
  const held = [...mounted].find(({ volume, mountId }) => volume === call.volume && mountId === call.mountId);
  if (held) mounted.delete(held);
  return held ? call : { ...call, mountId: nobody };
}
