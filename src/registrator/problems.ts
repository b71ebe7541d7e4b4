/**
 * Why something is not registered. Each stage of the registrator lists its own reasons; `/v1/registry` shows
 * all of them.
 */
export interface RegistrationProblem {
  /** `POLICY/INSTANCE`. Null: it concerns all policies. */
  readonly policy: string | null;
  /** `container web`, for example, or the name of a backend. */
  readonly object: string;
  readonly problem: string;
  /** True if nothing is wrong: the container is paused, for example, or asks to be ignored. */
  readonly expected: boolean;
  /** True if the status of its policy already has this problem. */
  readonly inPolicyStatus?: true;
}

/** A key that a source wants, but does not get. */
export interface KeyProblem {
  /** Policy and object, as in `WantedValue`. */
  readonly source: string;
  readonly problem: string;
}
