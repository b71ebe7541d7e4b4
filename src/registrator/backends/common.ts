/**
 * What the registry and all backends need: how several values of one key become one, and which keys have a
 * problem.
 */
import type { Log } from '../../log.js';
import type { mergeRules } from '../../cluster/state/container-records.js';

/** How the values of several proposals become the value of their key. */
export type MergeRule = (typeof mergeRules)[number];

/** The value that this host wants for a key. */
export interface WantedValue {
  readonly value: string;
  readonly merge: MergeRule;
  readonly overwrite: boolean;
  /** Policy and object that gave the value. */
  readonly source: string;
  /**
   * Set for a value that has a fallback key. It is called with whether another host has proposed this key.
   */
  readonly onTaken?: (isTaken: boolean) => void;
}

/** The part of a proposal that decides which value a key gets. It is the same on every host. */
export interface Candidate {
  readonly owner: string;
  readonly value: string;
  readonly merge: MergeRule;
  /** Revision at which the proposal was created. The oldest proposal has the lowest. */
  readonly createRevision: number;
}

/**
 * The value of a key with these proposals. It depends on nothing else, so all hosts get the same value and do
 * not overwrite each other. If the proposals have different rules, `min` applies.
 * @param proposals at least one
 */
export function mergedValue(proposals: readonly Candidate[]): string {
  const rules = new Set(proposals.map(({ merge }) => merge));
  const [rule] = rules;
  if (rules.size > 1 || rule === undefined) return smallest(proposals);
  if (rule === 'first') return oldest(proposals);
  return rule === 'union' ? union(proposals) : smallest(proposals);
}

/**
 * The few proposals that decide the value: while they exist, it stays the same even if others are removed.
 * These are one proposal per value for `union`, the proposal with the smallest value for each other rule, and
 * the oldest of all proposals if one has the rule `first`.
 */
export function decisive<C extends Candidate>(proposals: readonly C[]): readonly C[] {
  const found = new Map<string, C>();
  for (const proposal of proposals) {
    const group = proposal.merge === 'union' ? `union ${proposal.value}` : proposal.merge;
    const before = found.get(group);
    if (!before || compareText(proposal.value, before.value) < 0) found.set(group, proposal);
  }
  const [first] = found.has('first') ? proposals.toSorted(byAge) : [];
  return [...new Set([...found.values(), ...(first ? [first] : [])])];
}

/** True if the proposals want different values and the key can have only one of them. */
export function isConflict(proposals: readonly Candidate[]): boolean {
  if (proposals.every(({ merge }) => merge === 'union')) return false;
  return new Set(proposals.map(({ value }) => value)).size > 1;
}

function oldest(proposals: readonly Candidate[]): string {
  const [first] = proposals.toSorted(byAge);
  return first?.value ?? '';
}

function byAge(a: Candidate, b: Candidate): number {
  return a.createRevision - b.createRevision || compareText(a.owner, b.owner);
}

/** Compares bytes, as etcd does. The result must not depend on the locale of a host. */
function compareText(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a), Buffer.from(b));
}

function smallest(proposals: readonly Candidate[]): string {
  return proposals.map(({ value }) => value).toSorted(compareText)[0] ?? '';
}

/** A sorted JSON list of all different values. Lists are merged, and a value that is not JSON is a string. */
function union(proposals: readonly Candidate[]): string {
  const items = proposals.flatMap(({ value }) => {
    const parsed = parse(value);
    return (Array.isArray(parsed) ? parsed : [parsed]).map((item) => JSON.stringify(item));
  });
  return `[${[...new Set(items)].toSorted(compareText).join(',')}]`;
}

function parse(value: string): unknown {
  try {
    return JSON.parse(value);
  } catch {
    return value;
  }
}

/** Keys with a certain problem. Logs the problem of a key when it begins, and when its reason changes. */
export class ProblemKeys {
  readonly #log: Log;
  readonly #message: string;
  readonly #reasons = new Map<string, string>();

  constructor(log: Log, message: string) {
    this.#log = log;
    this.#message = message;
  }

  get keys(): string[] {
    return [...this.#reasons.keys()];
  }

  /** Each key with its reason. */
  get entries(): [key: string, reason: string][] {
    return [...this.#reasons];
  }

  add(key: string, details: object = {}, reason = ''): void {
    if (this.#reasons.get(key) === reason) return;
    this.#reasons.set(key, reason);
    this.#log.warn({ key, ...details }, this.#message);
  }

  delete(key: string): void {
    this.#reasons.delete(key);
  }
}
