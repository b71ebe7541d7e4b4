/** Brings the losses in the state of a project up to date, at each of its inspections. */
import type { VolumeRecords } from '../../../volumes/records/volume-records.js';
import type { Loss } from '../model/loss.js';
import type { Project } from '../model/project.js';
import type { ProjectState } from '../model/state.js';
import { remainingRemovals } from './local-volumes.js';
import { reviewVolumes } from './volumes.js';

/** @param ofFiles the result of `lossesOfFiles` */
export function reviewLosses(
  records: VolumeRecords,
  project: Project,
  ofFiles: readonly Omit<Loss, 'noticedAt'>[],
): ProjectState {
  const { state } = project;
  const { knownVolumes, losses: ofVolumes } = reviewVolumes(records, project);
  const losses = [...ofVolumes, ...remainingRemovals(project), ...ofFiles].map((loss) => ({
    ...loss,
    noticedAt: state.losses?.find(({ id }) => id === loss.id)?.noticedAt ?? new Date().toISOString(),
  }));
  // A volume that is back can be lost again.
  const accepted = state.acceptedLosses?.filter((id) => !knownVolumes.some((one) => one.id === id)) ?? [];
  return {
    ...state,
    knownVolumes: unlessEmpty(knownVolumes),
    losses: unlessEmpty(losses),
    acceptedLosses: unlessEmpty(accepted),
  };
}

function unlessEmpty<Item>(items: Item[]): Item[] | undefined {
  return items.length > 0 ? items : undefined;
}
