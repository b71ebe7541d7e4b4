/** The commands that remove volumes and restore them, and the table of `volume ls --deleted`. */
import type { DeletedVolumeView } from '../volumes/trash/deleted-volumes.js';
import type { Run } from './command.js';
import { forEachName } from './inspect.js';
import { count, size, span, table } from './output/table.js';

/** Longer than the plugin waits for the host with the data. */
const TIMEOUT_MS = 60_000;

export const removeVolumes: Run<{ readonly now: boolean }> = ({ names, options: { now } }, { admin }) =>
  forEachName(names, 'removed', (name) => admin.post('/v1/trash/remove', { name, now }, TIMEOUT_MS));

export const restoreVolume: Run = async ({ names: [name = '', newName] }, { admin }) => {
  const answer = await admin.post('/v1/trash/restore', { name, newName }, TIMEOUT_MS);
  const { restored, others, purged } = answer;
  const note =
    `this is the volume ${restored.name} that was deleted last (${restored.deletedAt}). The trash still has ` +
    `${count(others.length, 'older one')}: "docker openebs volume ls --deleted" lists the IDs by which you can restore them`;
  const notes = others.length === 0 ? [] : [note];
  if (purged !== undefined)
    notes.push(
      `this volume was removed at ${restored.deletedAt}. Another one with its name is gone: ${purged}`,
    );
  return { document: answer, text: `${answer.name}\n`, notes };
};

/** Formats deleted volumes for people. */
export function deletedTable(volumes: readonly DeletedVolumeView[]): string {
  return table(['NAME', 'ID', 'SIZE', 'ON DISK', 'DATA ON', 'DELETED', 'KEPT FOR'], volumes.map(row));
}

function row(volume: DeletedVolumeView): readonly string[] {
  const { name, id, sizeBytes, allocatedBytes, host, deletedAt, expiresAt } = volume;
  const between = (fromMs: number, toMs: number) => span(Math.max(0, toMs - fromMs) / 1000);
  const age = between(Date.parse(deletedAt), Date.now());
  const left = between(Date.now(), Date.parse(expiresAt));
  return [name, id, size(sizeBytes), size(allocatedBytes), host, `${age} ago`, `up to ${left}`];
}
