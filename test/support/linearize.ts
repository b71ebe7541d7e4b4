/**
 * Checks linearizability: some order of all calls must explain their outcomes, and each call must take effect
 * at one moment between its begin and its end. Uses the algorithm of Wing and Gong, and skips states that it
 * has already visited.
 */
export interface TimedCall {
  readonly begin: number;
  /** Infinity if no answer came. */
  readonly end: number;
}

/** Describes the outcome of calls that run one after another. */
export interface Model<Call, State> {
  readonly initial: State;
  /** Returns the state after the call, or undefined if the call cannot have its outcome in this state. */
  after(state: State, call: Call): State | undefined;
  /** True if a call with this outcome never changes the state: a read, or a failed call. */
  isRead(call: Call): boolean;
  /**
   * Returns states that calls outside the list can cause: calls that got no answer and began before `until`.
   */
  unseen?(state: State, next: readonly Call[], until: number): readonly State[];
  describe(call: Call): string;
}

/**
 * The first part of an order. It contains all calls before index `from` and the later ones in `done`; calls
 * are sorted by their begin.
 */
interface Progress<State> {
  readonly from: number;
  readonly done: ReadonlySet<number>;
  readonly state: State;
}

const MAX_STEPS = 1_000_000;
/** How many calls to show before and after the end of the longest order. */
const AROUND = 12;

/**
 * Returns null if an order explains the calls. Otherwise describes the calls around the end of the longest
 * order that was found.
 */
export function unexplained<Call extends TimedCall, State>(
  all: readonly Call[],
  model: Model<Call, State>,
): string | null {
  const calls = all.toSorted((one, other) => one.begin - other.begin);
  const seen = new Set<string>();
  let farthest: Progress<State> = { from: 0, done: new Set(), state: model.initial };
  const stack = [farthest];
  for (let steps = 0; stack.length > 0; steps += 1) {
    if (steps > MAX_STEPS)
      throw new Error(`no result after ${String(MAX_STEPS)} steps: use fewer calls or clients`);
    const now = addFittingReads(calls, model, stack.pop()!);
    if (now.from === calls.length) return null;
    const key = `${String(now.from)} ${[...now.done].toSorted().join()} ${JSON.stringify(now.state)}`;
    if (seen.has(key)) continue;
    seen.add(key);
    if (now.from + now.done.size > farthest.from + farthest.done.size) farthest = now;
    stack.push(...nextSteps(calls, model, now).toReversed());
  }
  return describeFailure(calls, model, farthest);
}

/** Finds the calls that can be next in the order: no remaining call ended before they began. */
function eligible(
  calls: readonly TimedCall[],
  { from, done }: Progress<unknown>,
): { next: number[]; firstEnd: number } {
  const found: number[] = [];
  let firstEnd = Infinity;
  for (let index = from; index < calls.length && calls[index]!.begin <= firstEnd; index += 1) {
    if (done.has(index)) continue;
    found.push(index);
    firstEnd = Math.min(firstEnd, calls[index]!.end);
  }
  return { next: found.filter((index) => calls[index]!.begin <= firstEnd), firstEnd };
}

/** Adds all reads that fit the current state. This is safe, because reads do not change it. */
function addFittingReads<Call extends TimedCall, State>(
  calls: readonly Call[],
  model: Model<Call, State>,
  start: Progress<State>,
): Progress<State> {
  for (let now = start; ;) {
    const { state } = now;
    const fits = (call: Call) => model.isRead(call) && model.after(state, call) !== undefined;
    const index = eligible(calls, now).next.find((one) => fits(calls[one]!));
    if (index === undefined) return now;
    now = advance(now, index, state);
  }
}

function advance<State>(now: Progress<State>, index: number, state: State): Progress<State> {
  const done = new Set(now.done).add(index);
  let { from } = now;
  while (done.delete(from)) from += 1;
  return { from, done, state };
}

function nextSteps<Call extends TimedCall, State>(
  calls: readonly Call[],
  model: Model<Call, State>,
  now: Progress<State>,
): Progress<State>[] {
  const { next, firstEnd } = eligible(calls, now);
  const known = next.flatMap((index) => {
    const state = model.after(now.state, calls[index]!);
    return state === undefined ? [] : [advance(now, index, state)];
  });
  const open = next.map((index) => calls[index]!);
  const unseen = model.unseen?.(now.state, open, firstEnd) ?? [];
  return [...known, ...unseen.map((state) => ({ ...now, state }))];
}

function describeFailure<Call extends TimedCall, State>(
  calls: readonly Call[],
  model: Model<Call, State>,
  { from, done, state }: Progress<State>,
): string {
  const lines = calls.map((call, index) => {
    const mark = index < from || done.has(index) ? ' ' : '>';
    return `${mark} ${String(call.begin)}-${String(call.end)} ${model.describe(call)}`;
  });
  return [
    `no order explains the calls after the state ${JSON.stringify(state)} (">" marks calls that are not in the order):`,
    ...lines.slice(Math.max(0, from - AROUND), from + AROUND),
  ].join('\n');
}
