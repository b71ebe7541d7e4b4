/**
 * The registrator: registers what runs on this host in etcd and Consul, as the policies define.
 *
 * On its way from Docker to a registry, a change passes five stages, which the constructor of `Registrator`
 * connects:
 *
 * 1. event: Docker reports that something has happened to an object (docker/event-stream.ts).
 * 2. observed object: an inspection finds out whether the object has changed (observed-objects.ts).
 * 3. policies: each one returns the keys and values for this object (evaluation.ts; policies/library.ts loads
 *    them).
 * 4. wanted registrations: keys that several policies or objects return are merged (registry.ts).
 * 5. backend: writes what is wanted to etcd (backends/etcd/etcd-backend.ts) or Consul, and restores it if it
 *    changes there.
 *
 * For Traefik, traefik/files.ts then reads what all hosts have registered, and writes it to a file.
 */
import { z } from 'zod';
import type { EventStream } from '../docker/event-stream.js';
import type { EngineObjects, Inspected, ObjectKind } from '../docker/objects.js';
import { isAborted, sleep } from '../lib/sleep.js';
import { Format } from '../lib/formats/format.js';
import type { Log } from '../log.js';
import type { State } from '../cluster/state/state.js';
import type { Backends, CloseMode, BackendStats } from './backends/backend.js';
import { signalsFormat, StopSignals } from './container-life.js';
import { openRunFile, type RunDirectory } from './run-files.js';
import { type PolicyCall, Evaluation } from './evaluation.js';
import { type ObjectLimits, ObservedObjects, type ObjectStats } from './observed-objects.js';
import { PolicyLibrary, type PolicyLibraryOptions, type PolicyStatus } from './policies/library.js';
import { Sandbox } from './policies/sandbox.js';
import type { NodeOfSubject } from './policies/policy.js';
import type { RegistrationProblem } from './problems.js';
import { parseSource, Registry } from './registry.js';
import { TraefikFiles } from './traefik/files.js';

export const replicasFormat = new Format('known replicas', z.object({ note: z.array(z.string()) }));

export interface RegistratorOptions {
  /** Shared state with configurations of policies for all hosts. Null: only files configure policies. */
  readonly state: Pick<State, 'watch'> | null;
  readonly stream: Pick<EventStream, 'subscribe'>;
  readonly objects: EngineObjects;
  readonly node: NodeOfSubject;
  readonly backends: Backends;
  readonly policies: PolicySources;
  /** For the files of run-files.ts, and those for Traefik. Missing: this registrator writes no files. */
  readonly directory?: RunDirectory | undefined;
  readonly log: Log;
  /** Called after each policy call, for metrics. */
  readonly evaluated?: ((evaluation: PolicyCall) => void) | undefined;
  readonly limits?: Partial<ObjectLimits>;
}

/** Where policies and configurations come from, besides shared state. */
export type PolicySources = Pick<PolicyLibraryOptions, 'defaults' | 'presets' | 'directory' | 'stateWaitMs'>;

/** The state of all stages, for the status and the metrics. */
export interface RegistratorStats {
  /** True once all objects that existed at the start are registered. */
  readonly ready: boolean;
  readonly objects: ObjectStats;
  /** By name: `etcd`, `consul`. */
  readonly backends: Readonly<Record<string, BackendStats>>;
  readonly policies: readonly PolicyStatus[];
  /** Why something is not registered. What is wrong comes before what is expected. */
  readonly problems: readonly RegistrationProblem[];
}

/** Connects the five stages. It starts to work when it is created. */
export class Registrator {
  readonly #options: RegistratorOptions;
  readonly #sandbox = new Sandbox();
  readonly #observed: ObservedObjects;
  readonly #registry: Registry;
  readonly #evaluation: Evaluation;
  readonly #traefik: TraefikFiles | undefined;
  readonly #library: PolicyLibrary;
  readonly #ready = Promise.withResolvers<undefined>();
  /** Resolves when all objects that existed at the start are registered. */
  readonly ready = this.#ready.promise;
  /** Leaves time for the inspection that follows an event. */
  readonly #withdrawSoon = setTimeout(() => {
    if (this.#withdrawTimer) this.#withdrawUnwanted();
  }, 500).unref();
  #withdrawTimer: NodeJS.Timeout | undefined;
  #isReady = false;
  #knowsAllPolicies = false;
  readonly #closing = new AbortController();

  constructor(options: RegistratorOptions) {
    const { state, stream, objects, node, backends, policies, directory, log, evaluated, limits } = options;
    this.#options = options;
    // The five stages, from the last to the first, because each one calls the next.
    this.#registry = new Registry(
      backends,
      log,
      undefined,
      directory && openRunFile(directory, 'replicas', replicasFormat, log),
    );
    this.#evaluation = new Evaluation({ registry: this.#registry, node, log, evaluated });
    this.#observed = new ObservedObjects({
      stream,
      objects,
      log,
      onChange: (kind, id, object) => this.#onChange(kind, id, object),
      stopping: new StopSignals(directory && openRunFile(directory, 'signals', signalsFormat, log)),
      ...(limits ? { limits } : {}),
    });
    const started = Promise.race([this.ready, sleep(START_MS, this.#closing.signal)]);
    this.#traefik =
      state && directory && !directory.isReadOnly
        ? new TraefikFiles({ state, directory, node: node.id, started, log })
        : undefined;
    this.#library = new PolicyLibrary({
      ...policies,
      state,
      sandbox: this.#sandbox,
      evaluation: {
        add: (policy) => {
          this.#evaluation.add(policy);
          this.#traefik?.add(policy);
        },
        remove: (name) => {
          this.#evaluation.remove(name);
          this.#traefik?.remove(name);
        },
      },
      changed: () => {
        this.#observed.reportAllAgain();
      },
      log,
    });
    void this.#start().catch((err: unknown) => {
      log.error(
        { err },
        'the registrator failed to start, so registrations are incomplete: restart the registrator (in the plugin: disable and enable the plugin)',
      );
    });
  }

  /**
   * Waits for the policies before it inspects objects. Otherwise existing registrations would be removed and
   * added again.
   */
  async #start(): Promise<void> {
    await this.#library.loaded;
    if (isAborted(this.#closing.signal)) return;
    const { log, backends } = this.#options;
    this.#observed.start();
    await this.#observed.complete;
    // Dead services at Consul must not wait for etcd.
    this.#withdrawUnwanted();
    await this.#library.loadedWithState;
    this.#knowsAllPolicies = true;
    this.#withdrawUnwanted();
    await backends.settled();
    this.#isReady = true;
    this.#ready.resolve(undefined);
    const { backends: registered, policies } = this.stats();
    const missing = policies.filter(({ running }) => !running).map(({ name }) => name);
    if (missing.length === 0) log.info({ registered }, 'initial registration complete');
    else
      log.warn(
        { registered, missing },
        'initial registration complete, but without the policies that failed to load: correct them',
      );
  }

  /**
   * Removes registrations of an earlier process that no policy wants any more. Repeats every minute, because
   * at first some policies or objects may be unavailable.
   */
  #withdrawUnwanted(): void {
    if (this.#closing.signal.aborted) return;
    this.#options.backends.complete((source) => this.#isUnknown(source));
    this.#traefik?.removeLeftovers((name) => this.#isMissing(name));
    this.#withdrawTimer ??= setInterval(() => {
      this.#withdrawUnwanted();
    }, WITHDRAW_EVERY_MS).unref();
  }

  /**
   * True if nobody knows whether an earlier registration is still wanted: its policy is not loaded, its
   * object cannot be inspected, or the policy fails for this object.
   */
  #isUnknown(source: string): boolean {
    const { policy, kind, id } = parseSource(source);
    if (this.#observed.isUnknown(kind, id) || this.#evaluation.isUnknown(policy, kind, id)) return true;
    // Remove the keys of a stopped container even if its policy is unknown: clients must not send requests to
    // it.
    return this.#isMissing(policy) && (kind !== 'container' || this.#evaluation.hasRunning(id));
  }

  #isMissing(policy: string): boolean {
    return !this.#knowsAllPolicies || this.#library.hasNeverRun(policy);
  }

  async #onChange(kind: ObjectKind, id: string, object: Inspected | null): Promise<void> {
    const wasRunning = this.#evaluation.hasRunning(id);
    await this.#evaluation.onChange(kind, id, object);
    if (!wasRunning || this.#evaluation.hasRunning(id) || this.#withdrawTimer === undefined) return;
    // If a policy is not loaded, nothing else removes the keys that it once registered for this container.
    if (!this.#knowsAllPolicies || this.#library.status().some(({ running }) => !running))
      this.#withdrawSoon.refresh();
  }

  stats(): RegistratorStats {
    return {
      ready: this.#isReady,
      objects: this.#observed.stats(),
      backends: this.#options.backends.stats(),
      policies: this.#policies(),
      problems: this.#problems().toSorted((a, b) => Number(a.expected) - Number(b.expected)),
    };
  }

  /**
   * False only if the container certainly does not run.
   * @param container its name
   */
  mayRun(container: string): boolean {
    return this.#observed.isUnknown('container', null) || this.#evaluation.isRunning(container);
  }

  /**
   * Removes the outdated registrations that the start has skipped because their objects were being inspected
   * again.
   * @param deadline ends the wait for the inspections, which may never stop on a busy engine
   */
  async settle(deadline: AbortSignal): Promise<void> {
    while (this.#observed.stats().pending > 0 && !deadline.aborted) await sleep(SETTLE_POLL_MS, deadline);
    this.#withdrawUnwanted();
    await this.#options.backends.settled();
  }

  /** Registers all services again, at the new address of this host. */
  changeAddress(address: string): void {
    this.#evaluation.changeAddress(address);
    this.#observed.reportAllAgain();
  }

  /** Inspects an object again. For changes that cause no Docker event. */
  inspectAgain(kind: ObjectKind, id: string): void {
    this.#observed.request({ kind, id });
  }

  /** Stops all stages. Never throws. */
  async close(closeMode: CloseMode): Promise<void> {
    this.#closing.abort();
    clearInterval(this.#withdrawTimer);
    // In parallel: the objects may wait for a policy call, which ends only when the sandbox closes.
    await Promise.all([this.#library.close(), this.#observed.close(), this.#sandbox.close()]);
    await this.#options.backends.close(closeMode);
    this.#traefik?.close();
  }

  /** In the order of the stages. */
  #problems(): RegistrationProblem[] {
    const { backends } = this.#options;
    const wrong = (policy: string | null, object: string, problem: string) => ({
      policy,
      object,
      problem,
      expected: false,
    });
    const ofKeys = [...this.#registry.problems(), ...backends.problems()].map(({ source, problem }) => {
      const { policy, ...object } = parseSource(source);
      return source === ''
        ? wrong(null, 'a former registration', problem)
        : wrong(policy, this.#evaluation.describe(object), problem);
    });
    const ofStores = Object.entries(backends.stats()).flatMap(([name, { failure, pending }]) => {
      if (failure !== undefined)
        return [wrong(null, name, `registrations cannot be updated; retrying: ${failure}`)];
      const waiting = { ...wrong(null, name, 'the initial registration waits for it'), expected: true };
      return pending > 0 && !this.#isReady ? [waiting] : [];
    });
    return [
      ...this.#observed
        .failing()
        .map(({ kind, id, problem }) =>
          wrong(
            null,
            id === null ? `each ${kind}` : this.#evaluation.describe({ kind, id }),
            `${problem}; retrying`,
          ),
        ),
      ...this.#policyProblems(),
      ...ofKeys,
      ...ofStores,
      ...(this.#traefik?.problems() ?? []),
    ];
  }

  /**
   * Returns why policies are not loaded, then their failures and remarks. Marks those that `#policies` also
   * shows.
   */
  #policyProblems(): RegistrationProblem[] {
    const notLoaded = this.#library
      .status()
      .flatMap(({ name, from, problem }): RegistrationProblem[] =>
        problem === null
          ? []
          : [{ policy: name, object: from, problem, expected: false, inPolicyStatus: true }],
      );
    const shown = this.#evaluation.problems.filter((last) =>
      notLoaded.every(({ policy }) => policy !== last.policy),
    );
    const isShown = (one: RegistrationProblem) =>
      shown.some(({ policy, problem }) => policy === one.policy && problem === one.problem);
    const evaluated = this.#evaluation
      .allProblems()
      .map((one): RegistrationProblem => (isShown(one) ? { ...one, inPolicyStatus: true } : one));
    return [...notLoaded, ...evaluated];
  }

  #policies(): PolicyStatus[] {
    const failures = new Map(this.#evaluation.problems.map((problem) => [problem.policy, problem]));
    return this.#library.status().map((status) => {
      const failure = failures.get(status.name);
      if (!failure || status.problem !== null) return status;
      const others = failure.others === 0 ? '' : `, and ${String(failure.others)} more`;
      return { ...status, problem: `${failure.problem} (${failure.object}${others})` };
    });
  }
}

const WITHDRAW_EVERY_MS = 60_000;
const SETTLE_POLL_MS = 50;
/** The files for Traefik wait at most this long for the initial registration. */
const START_MS = 10_000;
