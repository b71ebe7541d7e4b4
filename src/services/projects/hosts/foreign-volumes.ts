/**
 * Docker calls a volume dangling if no container of its own host has it. So a usual cleanup would remove the
 * data of each project that is down on another host.
 */
import { AppError } from '../../../errors.js';
import type { ExtensionHost } from '../../../volumes/extensions.js';
import { readProjectRecords, volumesOf } from './records.js';

/** @throws `in_use` if another host has used the volume last, and has a project with it */
export function rejectIfOfOtherHost({ node, records }: ExtensionHost, volume: string): void {
  const user = records.readableVolume(volume)?.lastUse?.node;
  if (user === undefined || user === node) return;
  const project = readProjectRecords(records.cache, user).find((one) => volumesOf(one).includes(volume));
  if (project === undefined) return;
  throw new AppError(
    'in_use',
    `volume ${volume} belongs to project ${project.name} on host ${records.nodeName(user)}: remove it there, or run ` +
      `"docker openebs volume rm ${volume}"`,
  );
}
