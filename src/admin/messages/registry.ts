/** GET /v1/registry. Null if the registrator is turned off, or if the engine has not answered yet. */
export interface RegistryMessage {
  /** True once all objects that existed when the registrator started are registered. */
  readonly ready: boolean;
  readonly backends: Readonly<Record<string, BackendMessage>>;
  readonly policies: readonly PolicyMessage[];
  /** Why something is not registered. */
  readonly problems: readonly ProblemMessage[];
}

/** Why a policy does not register an object. */
export interface ProblemMessage {
  /** Null if the problem concerns all policies. */
  readonly policy: string | null;
  readonly object: string;
  readonly problem: string;
  /** True if nothing is wrong: the container is paused, for example. */
  readonly expected: boolean;
  /** True if the status of its policy already has this problem. */
  readonly inPolicyStatus?: true;
}

/** The keys that the registrator writes to one backend. */
export interface BackendMessage {
  readonly wanted: number;
  readonly pending: number;
  /** Keys for which hosts or policies want different values. */
  readonly conflicts: readonly string[];
  /** Keys that another program has written. The registrator does not change them. */
  readonly foreign: readonly string[];
}

/** A policy of the registrator, and whether it runs. */
export interface PolicyMessage {
  readonly name: string;
  readonly from: string;
  readonly running: boolean;
  readonly problem: string | null;
}
