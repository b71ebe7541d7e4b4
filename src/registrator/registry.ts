/**
 * The keys that this host wants in the registry: the results of all policies for all its objects.
 *
 * A source of a key is a policy together with the object for which it returns the key. A key stays until it
 * has no source. If sources on this host want different values, the merge rule of their policies decides, as
 * it does between hosts.
 *
 * A source can have a fallback: then it uses another key while an older container, or another host, has the
 * key.
 */
import { objectKeyOf, type ObjectKind, type ObjectName } from '../docker/objects.js';
import { AppError } from '../errors.js';
import { attempt } from '../lib/attempt.js';
import type { Log } from '../log.js';
import type { RegistryBackend } from './backends/backend.js';
import { type Candidate, isConflict, mergedValue, ProblemKeys, type WantedValue } from './backends/common.js';
import type { RunFile } from './run-files.js';
import { keysOf, type Policy } from './policies/policy.js';
import type { KeyProblem } from './problems.js';

/** The entry that a container gets if another one has the key that it wants. */
export interface FallbackEntry {
  readonly entry: () => readonly [key: string, value: unknown];
  /**
   * When the container was created. The oldest one gets the key, so the result is the same after a restart of
   * the registrator.
   */
  readonly createdMs: number;
  /** If true, a container keeps the key or the fallback that it has, regardless of its age. */
  readonly isFinal: boolean;
}

interface GivenValue extends Pick<Policy, 'merge' | 'overwrite'> {
  readonly value: string;
  readonly fallback?: FallbackEntry | undefined;
}

interface SourceValue extends Candidate, GivenValue {
  /** The key of the fallback, while it is in use. */
  movedTo?: string | undefined;
  /** Missing after the value has changed. */
  isMoved?: boolean;
  /** It has moved to a fallback that is final, so it no longer competes for the key. */
  hasYielded?: boolean | undefined;
}

/**
 * Limit for all keys and values together. The process has about 500 MB of memory and keeps about four copies
 * of each.
 */
const MAX_CHARS = 32 * 1024 * 1024;
/**
 * If the keys and values that a policy returns for one object are longer than this in total, the registry
 * accepts them only while it stays below half of its limit. So a few such results cannot block all others.
 */
const LARGE_CHARS = 64 * 1024;

/** Remembers the keys of each source, and tells the backend the merged value of each key that changes. */
export class Registry {
  readonly #backend: Pick<RegistryBackend, 'want'>;
  /** Key -> source -> value. */
  readonly #byKey = new Map<string, Map<string, SourceValue>>();
  /** Policy -> object -> its keys. */
  readonly #byPolicy = new Map<string, Map<string, readonly string[]>>();
  /** Keys with a fallback that another host has. */
  readonly #takenElsewhere = new Set<string>();
  /** `SOURCE KEY` of the sources that have yielded: now, and in the previous process. */
  readonly #yielded = new Set<string>();
  readonly #yieldedBefore: Set<string>;
  readonly #runFile: RunFile<string[]> | undefined;
  readonly #conflicts: ProblemKeys;
  readonly #maxChars: number;
  #chars = 0;
  #sequence = 0;

  constructor(
    backend: Pick<RegistryBackend, 'want'>,
    log: Log,
    maxChars = MAX_CHARS,
    runFile?: RunFile<string[]>,
  ) {
    this.#runFile = runFile;
    this.#yieldedBefore = new Set(runFile?.read());
    this.#backend = backend;
    this.#conflicts = new ProblemKeys(
      log,
      'policies on this host return different values for one key; their "merge" rule decides which value is registered',
    );
    this.#maxChars = maxChars;
  }

  /**
   * Replaces the keys of this policy for this object.
   * @throws AppError `no_space` if all keys and values together would exceed the limit. Then nothing changes.
   */
  set(
    policy: Policy,
    object: ObjectName,
    keys: ReadonlyMap<string, string>,
    fallbacks?: ReadonlyMap<string, FallbackEntry>,
  ): void {
    const objectName = objectKeyOf(object);
    const source = sourceOf(policy.name, objectName);
    const objects = this.#byPolicy.get(policy.name) ?? new Map<string, readonly string[]>();
    const before = objects.get(objectName) ?? [];
    this.#checkRoom(before, source, keys);
    if (keys.size > 0) objects.set(objectName, [...keys.keys()]);
    else objects.delete(objectName);
    if (objects.size > 0) this.#byPolicy.set(policy.name, objects);
    else this.#byPolicy.delete(policy.name);
    for (const key of before) if (!keys.has(key)) this.#removeSource(key, source);
    const { merge, overwrite } = policy;
    for (const [key, value] of keys) {
      const fallback = fallbacks?.get(key);
      // With `first`, the host that has the key keeps it.
      this.#setSource(key, source, { value, merge: fallback ? 'first' : merge, overwrite, fallback });
    }
  }

  /** The sources whose value is not registered, because another source on this host has the key. */
  problems(): KeyProblem[] {
    return this.#conflicts.keys.flatMap((key) => {
      const competing = competitorsOf([...(this.#byKey.get(key)?.values() ?? [])]);
      const { value, source } = wantedOf(competing);
      const problem = `the key ${key} has another value, from the policy ${parseSource(source).policy}: make the values equal, or use different keys`;
      return competing.filter((one) => one.value !== value).map(({ owner }) => ({ source: owner, problem }));
    });
  }

  #checkRoom(before: readonly string[], source: string, keys: ReadonlyMap<string, string>): void {
    let more = 0;
    for (const [key, value] of keys) more += key.length + value.length;
    const room = more > LARGE_CHARS ? this.#maxChars / 2 : this.#maxChars;
    for (const key of before) more -= this.#charsOf(key, this.#byKey.get(key)?.get(source));
    if (more <= 0 || this.#chars + more <= room) return;
    throw new AppError(
      'no_space',
      `too many registrations: the keys and values of all policies on this host can have at most ${String(this.#maxChars)} ` +
        'characters in total; register fewer or shorter ones',
    );
  }

  #charsOf(key: string, given: SourceValue | undefined): number {
    return given ? key.length + given.value.length : 0;
  }

  dropPolicy(name: string): void {
    for (const [objectName, keys] of this.#byPolicy.get(name) ?? [])
      for (const key of keys) this.#removeSource(key, sourceOf(name, objectName));
    this.#byPolicy.delete(name);
  }

  dropObject(object: ObjectName): void {
    const objectName = objectKeyOf(object);
    for (const [policy, objects] of this.#byPolicy) {
      for (const key of objects.get(objectName) ?? []) this.#removeSource(key, sourceOf(policy, objectName));
      objects.delete(objectName);
    }
  }

  #setSource(key: string, source: string, given: GivenValue): void {
    const sources = this.#byKey.get(key) ?? new Map<string, SourceValue>();
    const before = sources.get(source);
    const { value, merge, overwrite } = given;
    if (before?.value === value && before.merge === merge && before.overwrite === overwrite) return;
    const createRevision = before?.createRevision ?? (this.#sequence += 1);
    this.#chars += key.length + value.length - this.#charsOf(key, before);
    const { movedTo, hasYielded = this.#yieldedBefore.delete(`${source} ${key}`) } = before ?? {};
    sources.set(source, { ...given, owner: source, createRevision, movedTo, hasYielded });
    this.#byKey.set(key, sources);
    this.#updateBackend(key);
  }

  #removeSource(key: string, source: string): void {
    const sources = this.#byKey.get(key);
    const removed = sources?.get(source);
    if (!sources || !removed) return;
    this.#chars -= this.#charsOf(key, removed);
    sources.delete(source);
    if (this.#yielded.delete(`${source} ${key}`)) this.#runFile?.write([...this.#yielded]);
    if (sources.size === 0) {
      this.#byKey.delete(key);
      this.#takenElsewhere.delete(key);
    }
    this.#updateBackend(key);
    if (removed.movedTo !== undefined) this.#removeSource(removed.movedTo, source);
  }

  #updateBackend(key: string): void {
    const all = [...(this.#byKey.get(key)?.values() ?? [])];
    const competing = competitorsOf(all);
    const canMove = competing.some(({ fallback }) => fallback);
    const onTaken = (isTaken: boolean) => {
      if (isTaken === this.#takenElsewhere.has(key) || !this.#byKey.has(key)) return;
      if (isTaken) this.#takenElsewhere.add(key);
      else this.#takenElsewhere.delete(key);
      this.#updateBackend(key);
    };
    this.#backend.want(
      key,
      competing.length === 0 ? null : { ...wantedOf(competing), ...(canMove && { onTaken }) },
    );
    if (isConflict(competing)) this.#conflicts.add(key, { sources: competing.map(({ owner }) => owner) });
    else this.#conflicts.delete(key);
    for (const one of all) {
      const isNeeded =
        one.fallback !== undefined && (this.#takenElsewhere.has(key) || !competing.includes(one));
      if (isNeeded !== one.isMoved) this.#move(key, one, isNeeded);
    }
  }

  /** Begins or ends the use of a fallback. */
  #move(from: string, source: SourceValue, isNeeded: boolean): void {
    const { owner, overwrite, fallback, movedTo } = source;
    if (isNeeded && fallback?.isFinal === true) this.#yield(from, source);
    const checked = () => [...keysOf(Object.fromEntries(fallback ? [fallback.entry()] : []))][0];
    const [key, value = ''] = (isNeeded ? attempt(checked) : undefined) ?? [];
    source.movedTo = key;
    source.isMoved = isNeeded;
    if (key !== undefined) this.#setSource(key, owner, { value, merge: 'min', overwrite });
    if (movedTo !== undefined && movedTo !== key) this.#removeSource(movedTo, owner);
  }

  #yield(key: string, source: SourceValue): void {
    source.hasYielded = true;
    this.#runFile?.write([...this.#yielded.add(`${source.owner} ${key}`)]);
  }
}

/**
 * Returns the sources that compete for a key. Among the sources with a fallback, only those of one container
 * do.
 */
function competitorsOf(sources: readonly SourceValue[]): readonly SourceValue[] {
  const all = sources.filter(({ hasYielded, fallback }) => !(hasYielded && fallback?.isFinal));
  if (all.length < 2) return all;
  const rankOf = ({ fallback, createRevision }: SourceValue) =>
    fallback?.isFinal ? createRevision : (fallback?.createdMs ?? 0);
  const byAge = (a: SourceValue, b: SourceValue) => rankOf(a) - rankOf(b) || (a.owner < b.owner ? -1 : 1);
  const oldest = all.reduce((one, other) => (byAge(one, other) < 0 ? one : other));
  const object = oldest.owner.slice(oldest.owner.indexOf(' '));
  return all.filter(({ fallback, owner }) => !fallback || owner.endsWith(object));
}

function wantedOf(all: readonly SourceValue[]): WantedValue {
  const value = mergedValue(all);
  const giving = all.filter((one) => one.value === value);
  const [first] = (giving.length > 0 ? giving : all).map(({ owner }) => owner).toSorted();
  const [rule] = all.map(({ merge }) => merge);
  return {
    value,
    merge: all.every(({ merge }) => merge === rule) ? (rule ?? 'min') : 'min',
    overwrite: all.some(({ overwrite }) => overwrite),
    source: first ?? '',
  };
}

/** A source as text, as the backends store it. `parseSource` parses it. */
function sourceOf(policy: string, objectName: string): string {
  return `${policy} ${objectName}`;
}

/** Splits the name of a source, `POLICY KIND ID`, into its parts. */
export function parseSource(source: string): ObjectName & { readonly policy: string } {
  const [policy = '', kind = '', ...id] = source.split(' ');
  return { policy, kind: kind as ObjectKind, id: id.join(' ') };
}
