/**
 * Calls the policies: each changed object goes to each policy that has a function for its kind. So the cost
 * of an event depends on the number of policies, not on the number of objects.
 *
 * INVARIANT: a failing policy affects no other policy. Its earlier keys for the object stay until it returns
 * new ones or the object is removed. Exception: the keys of a stopped container are removed if the policy
 * fails permanently or is skipped. The status of the policy shows the error. A policy that is too slow again
 * and again is skipped until it is changed. An error that may be temporary is also thrown at the end, so that
 * the caller retries.
 */
import { type Inspected, objectKeyOf, type ObjectKind, type ObjectName } from '../docker/objects.js';
import { AppError, hasCode } from '../errors.js';
import { asText } from '../lib/json.js';
import type { Log } from '../log.js';
import {
  keysOf,
  type NodeOfSubject,
  type Policy,
  type Remarks,
  type Subject,
  policySubjectOf,
} from './policies/policy.js';
import type { RegistrationProblem } from './problems.js';
import type { FallbackEntry, Registry } from './registry.js';

export interface EvaluationOptions {
  readonly registry: Registry;
  readonly node: NodeOfSubject;
  readonly log: Log;
  readonly evaluated?: ((evaluation: PolicyCall) => void) | undefined;
}

/** One finished call of a policy, for the metrics. */
export interface PolicyCall {
  readonly policy: string;
  readonly kind: ObjectKind;
  readonly tookMs: number;
  readonly failed: boolean;
}

/** Errors that a retry may solve: the machine was busy, or the registry was full. */
const TEMPORARY = ['unavailable', 'deadline_exceeded', 'no_space'] as const;
const NO_KEYS: ReadonlyMap<string, string> = new Map();
/**
 * After this number of slow calls for one object, the policy is skipped for this object only: one container
 * must not stop a policy for all objects.
 */
const SLOW_LIMIT = 5;
/** Each successful call lowers the count of slow calls by this much. */
const SLOW_COUNT_DECAY = 0.2;
/** The limit per policy and object. A container can have thousands of ports with the same mistake. */
const MAX_REMARKS = 10;

/** A policy and the history of its calls, by object. */
interface PolicyState {
  readonly policy: Policy;
  /** The last error, until a call succeeds. */
  readonly problems: Map<string, { readonly object: string; readonly problem: string }>;
  /** What the last successful call has not registered, and why. */
  readonly remarks: Map<string, readonly RegistrationProblem[]>;
  readonly slowCalls: Map<string, number>;
  /** Objects whose current keys are unknown, because the policy failed or was skipped. */
  readonly unknown: Set<string>;
  /**
   * True after a successful call. Until then, slow calls for several objects stop the policy for all objects.
   */
  wasInTime: boolean;
}

/** Holds the running policies, passes their results to the registry, and remembers their failures. */
export class Evaluation {
  readonly #options: EvaluationOptions;
  #node: NodeOfSubject;
  readonly #policies = new Map<string, PolicyState>();
  /** Running containers: ID -> name. */
  readonly #running = new Map<string, string>();

  constructor(options: EvaluationOptions) {
    this.#options = options;
    this.#node = options.node;
  }

  /** The caller must then call `onChange` for all objects again. */
  changeAddress(address: string): void {
    this.#node = { ...this.#node, address };
  }

  /** For each policy that fails: the last object for which it failed, and the number of the others. */
  get problems() {
    return [...this.#policies].flatMap(([policy, { problems }]) => {
      const last = [...problems.values()].at(-1);
      return last ? [{ policy, ...last, others: problems.size - 1 }] : [];
    });
  }

  /** All failures and remarks of all policies. */
  allProblems(): RegistrationProblem[] {
    return [...this.#policies].flatMap(([policy, { problems, remarks }]) => [
      ...[...problems.values()].map((failure) => ({ policy, ...failure, expected: false })),
      ...[...remarks.values()].flat(),
    ]);
  }

  /** `container web` for a running container; otherwise the kind and the ID. */
  describe({ kind, id }: ObjectName): string {
    return objectKeyOf({ kind, id: this.#running.get(id) ?? id });
  }

  /**
   * True if the current keys for this object are unknown. Then earlier keys stay, also those of an earlier
   * process.
   */
  isUnknown(policy: string, kind: ObjectKind, id: string): boolean {
    return this.#policies.get(policy)?.unknown.has(objectKeyOf({ kind, id })) === true;
  }

  hasRunning(id: string): boolean {
    return this.#running.has(id);
  }

  isRunning(container: string): boolean {
    return [...this.#running.values()].includes(container);
  }

  /**
   * Adds a policy, or replaces the one with the same name. The caller must then call `onChange` for all
   * objects again.
   */
  add(policy: Policy): void {
    const unknown = this.#policies.get(policy.name)?.unknown ?? new Set();
    const history = { problems: new Map(), remarks: new Map(), slowCalls: new Map() };
    this.#policies.set(policy.name, { policy, ...history, unknown, wasInTime: false });
  }

  remove(name: string): void {
    this.#policies.delete(name);
    this.#options.registry.dropPolicy(name);
  }

  /**
   * @param object null: it was removed
   * @throws AppError if a policy had a temporary error. The other policies have run, and the caller retries.
   */
  async onChange(kind: ObjectKind, id: string, object: Inspected | null): Promise<void> {
    const key = objectKeyOf({ kind, id });
    this.#running.delete(id);
    if (object === null) {
      this.#forget(key);
      this.#options.registry.dropObject({ kind, id });
      return;
    }
    const subject = policySubjectOf(kind, id, object, this.#node);
    if (subject.container?.running === true) this.#running.set(id, subject.name);
    const temporary: unknown[] = [];
    for (const state of [...this.#policies.values()]) {
      if (!this.#isCurrent(state)) continue;
      state.unknown.add(key);
      if (mustClear(state, subject, key)) {
        this.#setKeys(state, subject, NO_KEYS);
        // Resets the number of slow calls, so that the policy runs again when the container starts.
        state.slowCalls.delete(key);
      } else if (!isSkipped(state, key))
        await this.#evaluate(state, subject).catch((reason: unknown) => temporary.push(reason));
    }
    if (temporary.length > 0) throw temporary[0];
  }

  #forget(object: string): void {
    for (const { problems, remarks, slowCalls, unknown } of this.#policies.values())
      for (const objects of [problems, remarks, slowCalls, unknown]) objects.delete(object);
  }

  /** @throws AppError with a code of `TEMPORARY` */
  async #evaluate(state: PolicyState, subject: Subject): Promise<void> {
    const { policy, problems, slowCalls } = state;
    const startMs = performance.now();
    let failed = false;
    try {
      const remarks = new CollectedRemarks(policy.name, subject);
      const keys = keysOf(await policy.run(subject, remarks), policy.maxKeys);
      if (!this.#isCurrent(state)) return;
      this.#setKeys(state, subject, keys, remarks);
      state.wasInTime = true;
      const key = objectKeyOf(subject);
      problems.delete(key);
      // Lowers the count instead of resetting it: if a container restarts all the time, slow and fast calls
      // alternate.
      const slow = (slowCalls.get(key) ?? 0) - SLOW_COUNT_DECAY;
      if (slow > 0) slowCalls.set(key, slow);
      else slowCalls.delete(key);
    } catch (reason) {
      if (!this.#isCurrent(state)) return;
      failed = true;
      this.#recordFailure(state, subject, reason);
      if (hasCode(reason, ...TEMPORARY)) throw reason;
      // Clients must not send requests to a stopped container. Many policies fail for such a container,
      // because it has no address.
      if (subject.container?.running === false) this.#setKeys(state, subject, NO_KEYS);
    } finally {
      const tookMs = performance.now() - startMs;
      this.#options.evaluated?.({ policy: policy.name, kind: subject.kind, tookMs, failed });
    }
  }

  #setKeys(
    { policy, unknown, remarks }: PolicyState,
    { kind, id }: ObjectName,
    keys: ReadonlyMap<string, string>,
    collected?: CollectedRemarks,
  ): void {
    const key = objectKeyOf({ kind, id });
    this.#options.registry.set(policy, { kind, id }, keys, collected?.fallbacks);
    unknown.delete(key);
    const found = collected?.problems ?? [];
    for (const { object, problem, expected } of found)
      if (!expected && remarks.get(key)?.some((known) => known.problem === problem) !== true)
        this.#options.log.warn({ policy: policy.name, object, problem }, 'not everything is registered');
    if (found.length > 0) remarks.set(key, found);
    else remarks.delete(key);
  }

  /** False if the policy was removed or replaced during its call. */
  #isCurrent(state: PolicyState): boolean {
    return this.#policies.get(state.policy.name) === state;
  }

  #recordFailure({ policy, problems, slowCalls }: PolicyState, subject: Subject, reason: unknown): void {
    const key = objectKeyOf(subject);
    const times = hasCode(reason, 'deadline_exceeded', 'unavailable') ? (slowCalls.get(key) ?? 0) + 1 : 0;
    if (times > 0) slowCalls.set(key, times);
    const consequence =
      times >= SLOW_LIMIT
        ? '; the registrator skips this policy for this object until the policy changes or the container restarts'
        : '';
    const problem = `${AppError.from(reason).message}${consequence}`;
    const object = `${subject.kind} ${subject.name}`;
    const isNew = [...problems.values()].every((one) => one.problem !== problem);
    problems.delete(key);
    problems.set(key, { object, problem });
    if (isNew)
      this.#options.log.warn(
        { policy: policy.name, object, problem },
        'policy failed; its earlier registrations stay',
      );
  }
}

class CollectedRemarks implements Remarks {
  readonly problems: RegistrationProblem[] = [];
  readonly fallbacks = new Map<string, FallbackEntry>();
  readonly #about: Pick<RegistrationProblem, 'policy' | 'object'>;
  readonly #createdMs: number;

  constructor(policy: string, { kind, name, inspect }: Subject) {
    this.#about = { policy, object: `${kind} ${name}` };
    this.#createdMs = Date.parse(asText(inspect['Created'])) || 0;
  }

  problem(text: string): void {
    this.#add(text, false);
  }

  expected(text: string): void {
    this.#add(text, true);
  }

  ifTaken(key: string, entry: FallbackEntry['entry'], isFinal = false): void {
    this.fallbacks.set(key, { entry, isFinal, createdMs: this.#createdMs });
  }

  #add(problem: string, expected: boolean): void {
    const sameKind = this.problems.filter((known) => known.expected === expected);
    if (sameKind.length < MAX_REMARKS && sameKind.every((known) => known.problem !== problem))
      this.problems.push({ ...this.#about, problem, expected });
  }
}

/**
 * True if the keys of the policy for this object must be removed without calling the policy. Either the
 * policy has no function for this kind of object, but its previous version may have had one. Or the policy is
 * skipped for a container that is stopped: clients must not send requests to a stopped container.
 */
function mustClear(state: PolicyState, { kind, container }: Subject, key: string): boolean {
  return !state.policy.kinds.has(kind) || (container?.running === false && isSkipped(state, key));
}

function isSkipped({ slowCalls, wasInTime }: PolicyState, object: string): boolean {
  const isAlwaysSlow = slowCalls.size >= SLOW_LIMIT && !wasInTime;
  return isAlwaysSlow || (slowCalls.get(object) ?? 0) >= SLOW_LIMIT;
}
