/** The commands that remove volumes and restore them, and the table of `volume ls --deleted`. */
import type { DeletedVolumeView } from '../volumes/trash/deleted-volumes.js';
import type { AdminClient } from '../admin/client.js';
import { exitCodes, Failure, type Run } from './command.js';
import { type ForceOption, removeEach } from './inspect.js';
import { count, size, span } from './output/table.js';
import { NO_LIMIT } from './volume-size.js';
import { findPoint, TIME_FORMS, timeSince } from './point-in-time.js';
import type { removedJson } from './json/common.js';
import type { JsonOf } from './json/shape.js';
import type { DeletedVolumeRow, restoredVolumeJson } from './json/volumes.js';

/** Longer than the plugin waits for the host with the data. */
const TIMEOUT_MS = 60_000;

interface RemoveOptions extends ForceOption {
  readonly now: boolean;
}

export interface RestoreOptions {
  readonly at: string | undefined;
  readonly as: string | undefined;
}

export const removeVolumes: Run<RemoveOptions, JsonOf<typeof removedJson>> = (call, { admin }) =>
  removeEach(call, (name) => admin.post('/v1/trash/remove', { name, now: call.options.now }, TIMEOUT_MS));

export const restoreVolume: Run<RestoreOptions, JsonOf<typeof restoredVolumeJson>> = async (
  { names: [typed = ''], options },
  { admin },
) => {
  const name = options.at === undefined ? typed : await findDeleted(admin, typed, options.at);
  const answer = await admin.post('/v1/trash/restore', { name, newName: options.as }, TIMEOUT_MS);
  const { restored, others, purged } = answer;
  const note =
    `this is the volume ${restored.name} that was deleted last (${restored.deletedAt}). The trash still has ` +
    `${count(others.length, 'older one')}: "docker openebs volume ls --deleted" lists the IDs by which you can restore them`;
  const notes = others.length === 0 ? [] : [note];
  if (purged !== undefined)
    notes.push(
      `this volume was removed at ${restored.deletedAt}. Another one with its name is gone: ${purged}`,
    );
  return { document: answer, text: `${answer.name}\n`, sentence: `restored volume ${answer.name}`, notes };
};

/** Returns the ID of the volume with this name that was removed last, up to that point. */
export async function findDeleted(admin: AdminClient, name: string, at: string): Promise<string> {
  const { volumes } = await admin.get('/v1/trash');
  const points = volumes
    .filter((volume) => volume.name === name)
    .map(({ deletedAt, id }) => ({ name: id, createdAt: deletedAt }));
  const found = findPoint(points, at, `removed volume ${name}`);
  if (found) return found.name;
  throw new Failure(
    exitCodes.failed,
    `invalid --at: use an ID of ${name} from "volume ls --deleted", ${TIME_FORMS}`,
  );
}

export const deletedHeads = ['NAME', 'ID', 'SIZE', 'ON DISK', 'DATA ON', 'DELETED', 'KEPT FOR'];

export function withDeletedColumns(volume: DeletedVolumeView): DeletedVolumeRow {
  return {
    ...volume,
    size: sizeOf(volume),
    onDisk: size(volume.allocatedBytes),
    dataOn: volume.host,
  };
}

function sizeOf({ hasNoLimit, sizeBytes }: DeletedVolumeView): string {
  return hasNoLimit === true ? NO_LIMIT : size(sizeBytes);
}

export function deletedRow(volume: DeletedVolumeView): readonly string[] {
  const { name, id, allocatedBytes, host, deletedAt, expiresAt } = volume;
  const age = timeSince(deletedAt);
  const left = span(Math.max(0, Date.parse(expiresAt) - Date.now()) / 1000, Math.ceil);
  return [name, id, sizeOf(volume), size(allocatedBytes), host, `${age} ago`, `up to ${left}`];
}
