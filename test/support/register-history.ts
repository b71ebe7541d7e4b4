/**
 * Checks with linearize.ts that the calls of several clients to one register are linearizable. Each write has
 * a unique value, so a read shows which write it saw.
 *
 * A call without an answer can take effect at any time after its begin, or never. If a client saw its value,
 * it took effect before that client's call ended. If no client saw its value, it can only explain why a
 * comparison failed.
 */
import { type Model, type TimedCall, unexplained as judge } from './linearize.js';

export interface RegisterCall extends TimedCall {
  readonly client: string;
  readonly kind: 'read' | 'write' | 'swap';
  /** The value that was written or read. Null: the register was empty. */
  readonly value: string | null;
  /** The value that a swap compares with. */
  readonly expected: string | null;
  /** `differed`: a swap found another value than expected and wrote nothing. `unknown`: no answer came. */
  readonly outcome: 'ok' | 'differed' | 'unknown';
}

interface Register {
  readonly value: string | null;
  /** How many writes without an answer, whose value no client saw, have taken effect. */
  readonly used: number;
}

/** Stands for any value that no client saw. */
const UNSEEN = '(written by a call without an answer)';

/** Returns null if some order of the calls explains their outcomes, otherwise a description. */
export function unexplained(all: readonly RegisterCall[]): string | null {
  const { calls, lost } = classify(all);
  return judge(calls, modelWith(lost));
}

/** @param lost calls without an answer whose value no client saw */
const modelWith = (lost: readonly RegisterCall[]): Model<RegisterCall, Register> => ({
  initial: { value: null, used: 0 },
  after(register, { kind, outcome, value, expected }) {
    if (outcome === 'differed') return expected === register.value ? undefined : register;
    if (kind === 'read') return value === register.value ? register : undefined;
    return kind === 'write' || expected === register.value ? { ...register, value } : undefined;
  },
  isRead: ({ kind, outcome }) => kind === 'read' || outcome === 'differed',
  unseen(register, next, until) {
    if (!next.some(({ outcome, expected }) => outcome === 'differed' && expected === register.value))
      return [];
    const begun = lost.filter(({ begin }) => begin <= until);
    // Each value is written only once, so a swap that expects it can succeed only once.
    if (begun.some(({ kind, expected }) => kind === 'swap' && expected === register.value))
      return [{ ...register, value: UNSEEN }];
    if (begun.filter(({ kind }) => kind === 'write').length <= register.used) return [];
    return [{ value: UNSEEN, used: register.used + 1 }];
  },
  describe({ client, kind, value, expected, outcome }) {
    const what = kind === 'swap' ? `${String(expected)} by ${String(value)}` : String(value);
    return `${client}: ${kind} ${what} -> ${outcome}`;
  },
});

/**
 * Separates calls that certainly took effect from `lost` ones. A call without an answer took effect if a
 * client saw its value: it then ends, at the latest, when the first of these clients got its answer.
 */
function classify(all: readonly RegisterCall[]): { calls: RegisterCall[]; lost: RegisterCall[] } {
  const seenBy = new Map<string, number>();
  for (const call of all) {
    const saw = seenValue(call);
    if (saw !== null) seenBy.set(saw, Math.min(call.end, seenBy.get(saw) ?? Infinity));
  }
  const calls: RegisterCall[] = [];
  const lost: RegisterCall[] = [];
  for (const call of all) {
    const end = seenBy.get(call.value ?? '');
    if (call.outcome !== 'unknown') calls.push(call);
    else if (call.kind === 'read') continue;
    else if (end === undefined) lost.push(call);
    else calls.push({ ...call, end, outcome: 'ok' });
  }
  return { calls, lost };
}

function seenValue({ kind, outcome, value, expected }: RegisterCall): string | null {
  if (outcome !== 'ok') return null;
  return kind === 'read' ? value : expected;
}
