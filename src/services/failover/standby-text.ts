/** The command uses this module too, so it imports only types. */
import type { FailoverView } from './view.js';

/** Names the standby, or says why there is none. */
export function standbyOf({
  name,
  state,
  standby,
  problems: [problem],
  unavailableHost,
}: FailoverView): string {
  const cause = problem === undefined ? '' : `: ${problem}`;
  const texts: Record<FailoverView['state'], string> = {
    ready: standby ?? '',
    preparing: 'in preparation',
    unready: standby === null ? `none${cause}` : `${standby}, but ${problem ?? ''}`,
    down: `${standby ?? ''}, but only with a former version`,
    stopped:
      standby === null || unavailableHost === undefined
        ? 'none: it is stopped'
        : `${standby}, but it was stopped: "docker openebs project failover ${name}" starts it`,
    starting: `none: it is failing over${cause}`,
    failed: `none: it does not start after its failover${cause}`,
  };
  return texts[state];
}
