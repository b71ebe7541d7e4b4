/** Says what a project snapshot is. The list, the rollback and the dashboard use these words. */
import { few } from '../../../lib/text.js';
import type { ProjectSnapshotView } from '../project-requests.js';

export interface SnapshotMeaning {
  /** Such as `before update`. */
  readonly label: string;
  /** The label with the services of an update, such as `before update of web`. */
  readonly text: string;
  /** Why its data may not be what a user expects; otherwise empty. */
  readonly warning: string;
}

export function meaningOf({ kind, update }: Pick<ProjectSnapshotView, 'kind' | 'update'>): SnapshotMeaning {
  if (kind !== 'update' || update === undefined) {
    const label = kind === 'rollback' ? 'before rollback' : kind;
    return { label, text: label, warning: '' };
  }
  const { failure, isLate, services } = update;
  if (failure !== undefined) {
    const text = `update of ${few(services)}, without data`;
    return {
      label: 'without data',
      text,
      warning: `it has only the images, containers and files: ${failure}`,
    };
  }
  const label = isLate ? 'during update' : 'before update';
  return {
    label,
    text: `${label} of ${few(services)}`,
    warning: isLate ? 'the new containers may have written to its data already' : '',
  };
}
