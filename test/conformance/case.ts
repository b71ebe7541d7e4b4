import type { Trial } from './trial.js';

export interface Case {
  /** The rule that the driver must follow. */
  readonly name: string;
  /** The reason for the rule: what Docker does, or what fails without it. */
  readonly why: string;
  readonly needs?: 'mount';
  /**
   * Returns a detail for the report. Without it, the report shows the last request and its answer. @throws if
   * the driver breaks the rule
   */
  readonly run: (trial: Trial) => Promise<string | undefined>;
}

export interface Group {
  readonly name: string;
  /**
   * The cases need an outage of the driver's backend. Hooks begin it before the first case and end it after
   * the last one.
   */
  readonly needs?: 'outage';
  /** Runs before the outage begins. */
  readonly before?: (trial: Trial) => Promise<void>;
  readonly cases: readonly Case[];
  /** Cases that run after the outage. */
  readonly after?: readonly Case[];
  /** Keeps the volumes of the cases until the end of the run. */
  readonly keeps?: boolean;
}

export type Verdict = 'passed' | 'failed' | 'skipped';

export interface Outcome {
  readonly group: string;
  readonly case: string;
  readonly why: string;
  readonly verdict: Verdict;
  readonly detail: string;
  readonly tookMs: number;
}

/** The case does not apply to this driver or to the given options. */
export class Skip extends Error {}
