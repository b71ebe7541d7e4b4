/** What the parts of the overview have in common. */
import type { AnswerOf } from '../../admin/contract.js';
import type { VolumeMessage } from '../../admin/messages.js';
import type { Status } from '../../admin/status/finding.js';
import type { OverviewPart } from './part.js';

/** The status, and what only the dashboard shows. An answer is missing if the plugin could not give it. */
export interface Sources extends Status {
  readonly inventory: AnswerOf<'GET', '/v1/inventory'> | undefined;
  readonly trash: AnswerOf<'GET', '/v1/trash'> | undefined;
  readonly overviewParts: readonly OverviewPart[];
}

/** Says why the data of a volume cannot be reached. Null if it can. */
export function blockerOf({ name, status: { state = 'unknown' } }: VolumeMessage): string | null {
  if (state === 'ready' || state === 'full' || state === 'unhealthy') return null;
  if (state === 'unknown') return 'etcd does not answer';
  const texts = { creating: 'being created', removing: 'being removed' };
  return `volume ${name} is ${state === 'creating' || state === 'removing' ? texts[state] : state}`;
}
