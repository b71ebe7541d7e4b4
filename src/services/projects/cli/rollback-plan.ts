/** Puts the plan of a project's rollback into words. */
import { type Fact, facts } from '../../../cli/output/table.js';
import { describeTime, timeSince } from '../../../cli/point-in-time.js';
import type { SavedImage } from '../../../docker/saved-container.js';
import { shownNameOf } from '../../../lib/anonymous-volumes.js';
import { few } from '../../../lib/text.js';
import type { FileChange, RollbackPlan, ServiceChange, SnapshotSummary } from '../project-requests.js';
import { ageOf } from './list.js';
import type { Chosen } from './rollback-choice.js';
import { meaningOf } from './snapshot-meaning.js';

const MOST_PLACES = 20;

export function describePlan(plan: RollbackPlan, { earlier, skipped }: Chosen): string {
  const { files, keepData, project, running, services, snapshot, started, updates } = plan;
  const { text, warning } = meaningOf(snapshot);
  const stopping = services.filter(({ stops }) => stops).map(({ service }) => service);
  const stopped =
    stopping.length > 0 ? `${few(stopping)}: it did not run then, as after a failed update` : '';
  const total = updates.reduce((sum, { update }) => sum + (update?.count ?? 1), 0);
  return facts([
    ['project', project],
    ['back to', describeTime(snapshot.createdAt)],
    ['snapshot', `${snapshot.name} (${text})`],
    ['warning', keepData || plan.dataOnly ? '' : warning],
    ['skipped', skipped ? describeSkipped(plan, skipped) : ''],
    ...listed('undoes', [
      ...(total > 1 ? [`${String(total)} updates:`] : []),
      ...updates.map(describeUpdate),
    ]),
    ...listed('services', services.map(describeService)),
    ['stopped', started.length === 0 ? 'no container runs afterwards, because none ran then' : stopped],
    ...listed('files', files.map(describeFile)),
    ...(running
      ? [['begun', 'an earlier command has begun this rollback: this one only waits for it'] as const]
      : factsOnData(plan)),
    ['earlier', earlier && `--at ${earlier.name} (${meaningOf(earlier).text}, ${ageOf(earlier)})`],
  ]);
}

export function questionOf(plan: RollbackPlan): string {
  const { project, snapshot } = plan;
  if (plan.dataOnly)
    return `Give ${project} its data of ${timeSince(snapshot.createdAt)} ago, and set the present data aside?`;
  if (setAsideBy(plan).length === 0) return `Roll ${project} back, and keep its present data?`;
  return `Roll ${project} back, and set aside its data of the last ${timeSince(snapshot.createdAt)}?`;
}

function setAsideBy({ directories, volumes }: RollbackPlan): string[] {
  return [...volumes.map(shownNameOf), ...directories];
}

function factsOnData(plan: RollbackPlan): Fact[] {
  const { dataOnly, files, refusals, services, unchanged, warnings } = plan;
  const setAside = few(setAsideBy(plan), MOST_PLACES);
  const risk = 'older software may not read data that a newer version has migrated, or may damage it';
  const hasMoreThanData = files.length + services.length > 0;
  return [
    ['sets aside', setAside && `all that was written since then to ${setAside}`],
    ['keeps', unchanged.length > 0 ? `the present data of ${few(unchanged, MOST_PLACES)}` : ''],
    ...listed('warning', [...refusals, ...(unchanged.length > 0 && !dataOnly ? [risk] : []), ...warnings]),
    [
      'way back',
      'the present state becomes a snapshot, and the rollback prints the command that returns to it',
    ],
    ['instead', setAside && hasMoreThanData ? '--keep-data takes back only the images and files' : ''],
  ];
}

/** Gives each value a line, and only the first one the name. */
function listed(name: string, values: readonly string[]): Fact[] {
  return values.map((value, index) => [index === 0 ? name : '', value]);
}

function describeSkipped({ dataOnly }: RollbackPlan, snapshot: SnapshotSummary): string {
  const { text, warning } = meaningOf(snapshot);
  const ofState = warning || 'a rollback has undone it, or a job of an update may have migrated its data';
  const reason = dataOnly ? 'its data is missing, emptied or rolled back' : ofState;
  return `${snapshot.name} (${text}, ${ageOf(snapshot)}): ${reason}`;
}

function describeUpdate(snapshot: SnapshotSummary): string {
  const { update } = snapshot;
  return `the update${update ? ` of ${few(update.services)}` : ''}, ${ageOf(snapshot)}`;
}

function describeService({ after, now, service }: ServiceChange): string {
  if (now !== null && now.id === after?.id && now.reference === after.reference)
    return `${service}: its former configuration`;
  const hasSameTag = now?.reference === after?.reference;
  const nameOf = (image: SavedImage | null) => {
    if (image === null) return 'no container';
    return hasSameTag
      ? `${image.reference} (${image.id.replace('sha256:', '').slice(0, 12)})`
      : image.reference;
  };
  return `${service}: ${nameOf(now)} -> ${nameOf(after)}`;
}

function describeFile({ action, isOutside, path, realPath }: FileChange): string {
  const verb = action === 'delete' ? 'deletes' : 'restores';
  if (!isOutside) return `${verb} ${path}`;
  return `${verb} ${realPath}, OUTSIDE of the project's directory${path === realPath ? '' : `, through the link ${path}`}`;
}
