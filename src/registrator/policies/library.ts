/**
 * Decides which instances run. An instance is a policy with a configuration. Instances come from the settings
 * (built-in policies with their defaults), from files, and from shared state, and changes take effect within
 * seconds. An invalid version is reported and not loaded: the last valid one keeps running until a valid one
 * replaces it, or the instance is removed.
 *
 * If instances have the same name, a file of this host overrides shared state, and shared state overrides the
 * defaults. A policy from a file replaces the built-in policy of the same name.
 */
import type { BuiltInName } from '../../config/values.js';
import { AppError, hasCode } from '../../errors.js';
import { asObject, parseJson } from '../../lib/json.js';
import { sleepToNextTick } from '../../lib/sleep.js';
import type { Log } from '../../log.js';
import { keys } from '../../cluster/state/keys.js';
import { changesOf, type State, type Watch, type WatchEvent } from '../../cluster/state/state.js';
import { builtIn } from './built-in/built-in.js';
import {
  type FoundText,
  loadUserPolicy,
  noPolicyName,
  parseInstance,
  type PolicyDirectory,
  type PolicyFiles,
  policyName,
  type PolicyPresets,
} from './user-policies.js';
import type { Evaluation } from '../evaluation.js';
import { createInstance, type PolicyDefinition } from './policy.js';
import type { Sandbox } from './sandbox.js';

/** Where the library finds policies and their configurations. */
export interface PolicyLibraryOptions {
  /** Null: only files and defaults count. */
  readonly state: Pick<State, 'watch'> | null;
  readonly directory: PolicyDirectory | null;
  /** Built-in policies that run with their defaults, unless an instance of the same name overrides them. */
  readonly defaults: readonly BuiltInName[];
  readonly presets?: PolicyPresets;
  readonly sandbox: Pick<Sandbox, 'load' | 'run'>;
  readonly evaluation: Pick<Evaluation, 'add' | 'remove'>;
  /** Called once after one or more changes of `evaluation`. */
  readonly changed: () => void;
  readonly log: Log;
  readonly pollMs?: number;
  readonly stateWaitMs?: number;
}

/** Whether an instance runs, and what is wrong with it. */
export interface PolicyStatus {
  /** Policy and instance, for example `skydns/kontena-local`. For a file that is not a policy: its path. */
  readonly name: string;
  /** Where it comes from: `default`, a file on this host, or a key in shared state. */
  readonly from: string;
  readonly running: boolean;
  /** Why the policy is not loaded, or its last failure. Null: no problem. */
  readonly problem: string | null;
}

const POLL_MS = 2_000;
/** Number of polls between two attempts to load policies that failed for a temporary reason. */
const RETRY_POLLS = 8;
/**
 * After this time the policies start without shared state, so that an unavailable etcd does not delay
 * services at Consul.
 */
const STATE_WAIT_MS = 10_000;

interface RunningInstance extends FoundText {
  readonly policy: PolicyDefinition;
}

interface LoadedModule extends FoundText {
  /** The last valid version. Null: there was none. */
  readonly policy: PolicyDefinition | null;
}

/** Why a policy or an instance is not loaded. */
interface LoadProblem {
  /** As in `PolicyStatus`. */
  readonly from: string;
  readonly problem: string;
}

/** By name of the instance or path of the file. */
type LoadProblems = Map<string, LoadProblem>;

const EMPTY_CONFIG = '{}';

/**
 * Watches the files and shared state, and keeps the instances in `evaluation` equal to those that they
 * define.
 */
export class PolicyLibrary {
  readonly #options: PolicyLibraryOptions;
  readonly #closing = new AbortController();
  readonly #loaded = Promise.withResolvers<undefined>();
  /**
   * Resolves when each policy that existed at the start is either running or known to be invalid. Waits at
   * most 10 s for shared state.
   */
  readonly loaded = this.#loaded.promise;
  readonly #loadedWithState = Promise.withResolvers<undefined>();
  /** Resolves when the instances in shared state are loaded too. */
  readonly loadedWithState = this.#loadedWithState.promise;
  /** Resolves when shared state is known, or after `STATE_WAIT_MS`. */
  readonly #stateWait = Promise.withResolvers<undefined>();
  /** Resolves when the directory has been read for the first time. */
  readonly #filesRead = Promise.withResolvers<undefined>();
  /** The policies from files, by name. */
  readonly #modules = new Map<string, LoadedModule>();
  readonly #running = new Map<string, RunningInstance>();
  #problems: LoadProblems = new Map();
  readonly #instancesInState = new Map<string, FoundText>();
  #files: PolicyFiles = { modules: new Map(), instances: new Map(), problems: new Map() };
  #stateIsKnown: boolean;
  /**
   * True if a policy could not be loaded for a reason other than its own mistake, so that a retry may
   * succeed.
   */
  #needsRetry = false;
  readonly #watch: Watch | undefined;
  /** The end of the queue of changes. The first change waits for the files and for shared state. */
  #lastApply: Promise<unknown> = Promise.all([this.#filesRead.promise, this.#stateWait.promise]);
  readonly #polling: Promise<void>;

  constructor(options: PolicyLibraryOptions) {
    this.#options = options;
    this.#stateIsKnown = options.state === null;
    if (this.#stateIsKnown) this.#stateWait.resolve(undefined);
    setTimeout(() => {
      this.#stateWait.resolve(undefined);
    }, options.stateWaitMs ?? STATE_WAIT_MS).unref();
    this.#polling = this.#pollDirectory();
    this.#watch = options.state?.watch(keys.policies, (event) => {
      this.#onStateEvent(event);
      this.#stateIsKnown = true;
      this.#stateWait.resolve(undefined);
      this.#scheduleApply();
    });
  }

  /**
   * True if the instance exists but has not run since the registrator started, because the instance or its
   * policy is invalid. Nobody knows what the instance would register, so its registrations from before the
   * restart must stay.
   */
  hasNeverRun(instance: string): boolean {
    if (this.#running.has(instance)) return false;
    return this.#problems.has(instance) || this.#policyOf(instance) === 'invalid';
  }

  /** Lists the running instances, and then everything that could not be loaded. */
  status(): PolicyStatus[] {
    const running = [...this.#running].map(([name, { from }]) => {
      const problem = this.#problems.get(name)?.problem ?? null;
      return { name, from, running: true, problem };
    });
    const others = [...this.#problems].filter(([name]) => !this.#running.has(name));
    return [...running, ...others.map(([name, found]) => ({ name, running: false, ...found }))];
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#watch?.close();
    await this.#polling;
    this.#stateWait.resolve(undefined);
    this.#filesRead.resolve(undefined);
    await this.#lastApply;
  }

  async #pollDirectory(): Promise<void> {
    const { directory, log, pollMs = POLL_MS } = this.#options;
    let lastReason = '';
    for (let polls = 0; !this.#closing.signal.aborted; polls += 1) {
      try {
        const files = await directory?.read();
        lastReason = '';
        this.#files = files ?? this.#files;
        this.#filesRead.resolve(undefined);
        if (files || this.#isRetryDue(polls)) this.#scheduleApply();
      } catch (reason) {
        const err = AppError.from(reason);
        if (err.message !== lastReason)
          log.warn({ err }, 'cannot read policy files; the loaded policies keep running');
        lastReason = err.message;
      }
      await sleepToNextTick(pollMs, this.#closing.signal);
    }
  }

  /** The first poll always applies the instances, because the defaults must run even without a directory. */
  #isRetryDue(polls: number): boolean {
    return polls === 0 || (this.#needsRetry && polls % RETRY_POLLS === 0);
  }

  #onStateEvent(event: WatchEvent): void {
    if (event.type === 'snapshot') this.#instancesInState.clear();
    for (const { name, entry } of changesOf(event)) {
      const instance = name.slice(keys.policies.length);
      if (entry) this.#instancesInState.set(instance, { text: entry.value, from: name });
      else this.#instancesInState.delete(instance);
    }
  }

  /** Changes are applied one after the other, so that the latest one wins. */
  #scheduleApply(): void {
    this.#lastApply = this.#lastApply.then(async () => {
      if (this.#closing.signal.aborted) return;
      await this.#applyAll().catch((err: unknown) => {
        this.#options.log.error({ err }, 'cannot apply policy changes');
      });
      this.#loaded.resolve(undefined);
      if (this.#stateIsKnown) this.#loadedWithState.resolve(undefined);
    });
  }

  async #applyAll(): Promise<void> {
    const problems: LoadProblems = new Map();
    for (const [from, problem] of this.#files.problems) problems.set(from, { from, problem });
    await this.#loadModules(problems);
    const wanted = this.#wantedInstances(problems);
    // The instances of an invalid policy keep running. They stop only if the policy is removed.
    const stopped = [...this.#running.keys()].filter(
      (name) => !wanted.has(name) || this.#policyOf(name) === 'missing',
    );
    for (const name of stopped) {
      this.#options.evaluation.remove(name);
      this.#running.delete(name);
    }
    let changes = stopped.length;
    for (const [name, found] of wanted) {
      try {
        if (this.#startInstance(name, found)) changes += 1;
      } catch (reason) {
        problems.set(name, loadProblemOf(found.from, reason));
      }
    }
    this.#updateProblems(problems);
    if (changes > 0) this.#options.changed();
  }

  /** Loads new and changed policies. Retries those that were invalid. */
  async #loadModules(problems: LoadProblems): Promise<void> {
    const { modules: found } = this.#files;
    this.#needsRetry = false;
    for (const name of this.#modules.keys()) if (!found.has(name)) this.#modules.delete(name);
    for (const [name, { text, from }] of found) {
      const before = this.#modules.get(name);
      if (before?.text === text) continue;
      try {
        const policy = await loadUserPolicy(this.#options.sandbox, name, text);
        this.#modules.set(name, { text, from, policy });
      } catch (reason) {
        problems.set(from, loadProblemOf(from, reason));
        this.#needsRetry ||= hasCode(reason, 'unavailable');
        // No valid version exists. The empty text differs from the file's, so the next change loads the file
        // again.
        if (!before) this.#modules.set(name, { text: '', from, policy: null });
      }
    }
  }

  /**
   * Finds the policy of an instance: that of a file, or else the built-in one. `invalid` means that its file
   * was never valid.
   */
  #policyOf(instance: string): PolicyDefinition | 'invalid' | 'missing' {
    const [name = ''] = instance.split('/');
    const module = this.#modules.get(name);
    return module ? (module.policy ?? 'invalid') : (builtIn(name) ?? 'missing');
  }

  /** The configuration of each instance by name, after all overrides. */
  #wantedInstances(problems: LoadProblems): Map<string, FoundText> {
    const wanted = new Map<string, FoundText>();
    const modules = [...this.#modules.values()].flatMap(({ from, policy }) =>
      policy ? [{ from, policy }] : [],
    );
    for (const name of this.#options.defaults)
      wanted.set(`${name}/${name}`, { text: EMPTY_CONFIG, from: 'default' });
    for (const { from, policy } of modules)
      if (!policy.takesConfig) wanted.set(`${policy.name}/${policy.name}`, { text: EMPTY_CONFIG, from });
    for (const [name, found] of [...this.#instancesInState, ...this.#files.instances]) {
      const parts = name.split('/');
      const { from } = found;
      if (parts.length === 2 && parts.every((part) => policyName.test(part))) wanted.set(name, found);
      else problems.set(from, { from, problem: noPolicyName });
    }
    const configured = new Set([...wanted.keys()].map((instance) => instance.split('/')[0]));
    for (const { from, policy } of modules) {
      if (configured.has(policy.name) || problems.has(from)) continue;
      const problem = `the policy needs a configuration: write ${policy.name}.json`;
      problems.set(from, { from, problem });
    }
    return wanted;
  }

  /**
   * Starts the instance, or replaces the running one. Returns false if it runs already with this policy and
   * configuration.
   * @throws AppError `invalid_argument` if the policy or the configuration is invalid
   */
  #startInstance(name: string, found: FoundText): boolean {
    const { text, from } = found;
    const [nameOfPolicy = '', instance = ''] = name.split('/');
    const policy = this.#policyOf(name);
    if (typeof policy === 'string') throw unusablePolicyError(nameOfPolicy, policy);
    if (found === this.#instancesInState.get(name)) rejectLocalOptions(policy, name, text);
    const before = this.#running.get(name);
    const isChanged = before?.policy !== policy || before.text !== text;
    if (isChanged) {
      const preset = builtIn(nameOfPolicy) === policy ? this.#options.presets?.[nameOfPolicy] : undefined;
      this.#options.evaluation.add(createInstance(policy, instance, parseInstance(text, preset)));
    }
    this.#running.set(name, { policy, text, from });
    return isChanged;
  }

  /** Logs each problem once, and when it is resolved. */
  #updateProblems(problems: LoadProblems): void {
    const { log } = this.#options;
    for (const [name, { from, problem }] of problems) {
      if (this.#problems.get(name)?.problem === problem) continue;
      const meanwhile = this.#running.has(name)
        ? 'the previous version keeps running'
        : 'it registers nothing';
      log.warn({ policy: name, from, problem }, `policy not loaded; ${meanwhile}`);
    }
    for (const name of this.#problems.keys())
      if (!problems.has(name)) log.info({ policy: name }, 'policy problem resolved');
    this.#problems = problems;
  }
}

function rejectLocalOptions({ localOptions = [] }: PolicyDefinition, instance: string, text: string): void {
  const given = asObject(parseJson(text));
  const option = localOptions.find((one) => given[one] === true);
  if (option === undefined) return;
  throw new AppError(
    'invalid_argument',
    `etcd cannot set the option "${option}", because it lets commands run on this host: write the configuration to ${instance}.json in the directory of policies of each host`,
  );
}

function unusablePolicyError(name: string, why: 'invalid' | 'missing'): AppError {
  const problem =
    why === 'invalid'
      ? `cannot be loaded: see the error about ${name}.js in the log`
      : `does not exist: write ${name}.js, or use a built-in policy`;
  return new AppError('invalid_argument', `the policy ${name} ${problem}`);
}

function loadProblemOf(from: string, reason: unknown): LoadProblem {
  return { from, problem: AppError.from(reason).message };
}
