/**
 * What the registry and all backends need: how several values of one key become one, and which keys have a
 * problem.
 */
import type { Log } from '../../log.js';
import type { mergeRules } from '../../cluster/state/container-records.js';

/** How the values of several claims become the value of their key. */
export type MergeRule = (typeof mergeRules)[number];

/** The value that this host wants for a key. */
export interface WantedValue {
  readonly value: string;
  readonly merge: MergeRule;
  readonly overwrite: boolean;
  /** Policy and object that gave the value. */
  readonly source: string;
  /** Set for a value that has a fallback key. It is called with whether another host has claimed this key. */
  readonly onTaken?: (isTaken: boolean) => void;
}

/** The part of a claim that decides which value a key gets. It is the same on every host. */
export interface Candidate {
  readonly owner: string;
  readonly value: string;
  readonly merge: MergeRule;
  /** Revision at which the claim was created. The oldest claim has the lowest. */
  readonly createRevision: number;
}

/**
 * The value of a key with these claims. It depends on nothing else, so all hosts get the same value and do
 * not overwrite each other. If the claims have different rules, `min` applies.
 * @param claims at least one
 */
export function mergedValue(claims: readonly Candidate[]): string {
  const rules = new Set(claims.map(({ merge }) => merge));
  const [rule] = rules;
  if (rules.size > 1 || rule === undefined) return smallest(claims);
  if (rule === 'first') return oldest(claims);
  return rule === 'union' ? union(claims) : smallest(claims);
}

/**
 * The few claims that decide the value: while they exist, it stays the same even if others are removed. These
 * are one claim per value for `union`, the claim with the smallest value for each other rule, and the oldest
 * of all claims if one has the rule `first`.
 */
export function decisive<C extends Candidate>(claims: readonly C[]): readonly C[] {
  const found = new Map<string, C>();
  for (const claim of claims) {
    const group = claim.merge === 'union' ? `union ${claim.value}` : claim.merge;
    const before = found.get(group);
    if (!before || compareText(claim.value, before.value) < 0) found.set(group, claim);
  }
  const [first] = found.has('first') ? claims.toSorted(byAge) : [];
  return [...new Set([...found.values(), ...(first ? [first] : [])])];
}

/** True if the claims want different values and the key can have only one of them. */
export function isConflict(claims: readonly Candidate[]): boolean {
  if (claims.every(({ merge }) => merge === 'union')) return false;
  return new Set(claims.map(({ value }) => value)).size > 1;
}

function oldest(claims: readonly Candidate[]): string {
  const [first] = claims.toSorted(byAge);
  return first?.value ?? '';
}

function byAge(a: Candidate, b: Candidate): number {
  return a.createRevision - b.createRevision || compareText(a.owner, b.owner);
}

/** Compares bytes, as etcd does. The result must not depend on the locale of a host. */
function compareText(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a), Buffer.from(b));
}

function smallest(claims: readonly Candidate[]): string {
  return claims.map(({ value }) => value).toSorted(compareText)[0] ?? '';
}

/** A sorted JSON list of all different values. Lists are merged, and a value that is not JSON is a string. */
function union(claims: readonly Candidate[]): string {
  const items = claims.flatMap(({ value }) => {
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
