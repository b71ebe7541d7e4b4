/** The findings of the preflight check for moving a project to another host. */

/** One fact. Its text is for users. */
export interface PreflightFinding {
  /**
   * - `blocker`: the project cannot run there.
   * - `loss`: it can, but with other data than here.
   * - `note`: users should know it.
   */
  readonly kind: 'blocker' | 'loss' | 'note';
  readonly text: string;
}

/** Returns a finding that keeps the project from running on the other host. */
export const blocker = (text: string): PreflightFinding => ({ kind: 'blocker', text });

/** Returns a finding about data that the project would not have on the other host. */
export const loss = (text: string): PreflightFinding => ({ kind: 'loss', text });

/** Returns a finding that only informs. */
export const note = (text: string): PreflightFinding => ({ kind: 'note', text });
