/** Lists show no size for a volume that grows with its disk: it says nothing about data or space. */
import type { VolumesMessage } from '../admin/messages.js';
import { UP_TO_DISK } from '../lib/size.js';

type Status = VolumesMessage['volumes'][number]['status'];

export const NO_LIMIT = 'no limit';

export function hasNoLimit({ autogrowBytes, provision }: Status): boolean {
  return autogrowBytes === UP_TO_DISK && provision !== 'thick';
}
