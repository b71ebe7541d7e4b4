/**
 * Keeps `unprotect` from a project whose services get their volumes from an override file, as commit 87e67408
 * has protected them. Only Compose can give such containers their directories again.
 */
import type { Ctx } from '../../../context.js';
import { textOf } from '../../../dataplane/user-files/shapes.js';
import { AppError } from '../../../errors.js';
import { forShell } from '../../../lib/text.js';
import type { ProjectDeps } from '../deps.js';
import type { Definition } from '../model/definition.js';
import type { OverrideFile } from '../model/state.js';

const FIRST_LINE = '# Written by "docker openebs project protect"';
const MAX_FILE_BYTES = 2 ** 20;

/** For a project whose state no longer lists its directories. */
const UNKNOWN_DIRECTORIES = [
  'For each link PATH that leads to /proc/moved-to-openebs-volume/VOLUME:',
  `  ${copyCommand({ path: 'PATH', volume: 'VOLUME' })}`,
  'If the override file gives volumes "driver: openebs", add that to your own Compose file: these volumes stay.',
];

/**
 * @param known what the protection of the project says
 * @throws `conflict` with the steps, until the file is gone and each directory is back
 */
export async function rejectIfOverridden(
  ctx: Ctx,
  { userDisk }: ProjectDeps,
  { deployment, project }: Definition,
  known: OverrideFile | undefined,
): Promise<void> {
  const files: string[] = [];
  // A copy in the definition may be of a file that the user has just deleted.
  const marked = deployment.files.filter((file) => textOf(file).startsWith(FIRST_LINE));
  for (const file of new Set([...marked.map((one) => one.path), ...(known ? [known.path] : [])])) {
    const now = await userDisk.readFile(ctx, file, MAX_FILE_BYTES);
    if (now !== null && textOf(now).startsWith(FIRST_LINE)) files.push(file);
  }
  const copies: string[] = [];
  for (const directory of known?.directories ?? [])
    if ((await userDisk.kindOf(ctx, directory.path)) !== 'directory') copies.push(copyCommand(directory));
  if (files.length + copies.length === 0) return;
  throw new AppError('conflict', [
    `project ${project} gets its volumes from an override file of an earlier version, so "unprotect" cannot return its data by itself. Nothing was changed. Run as root:`,
    `  docker compose --project-name ${project} stop`,
    ...(known ? copies.map((command) => `  ${command}`) : UNKNOWN_DIRECTORIES),
    ...files.map((file) => `  rm ${forShell(file)}`),
    `  docker openebs project unprotect ${project}`,
    `Then start the project as you always do, in ${deployment.source.directory}, without that file. When it works, remove the volumes that you have copied.`,
  ]);
}

/** The directory gets its name only when it is complete, so an interrupted copy does not count. */
function copyCommand(directory: OverrideFile['directories'][number]): string {
  const [copy, link] = [forShell(`${directory.path}.from-openebs`), forShell(directory.path)];
  const mounts = `-v ${forShell(directory.volume)}:/from:ro -v ${copy}:/to`;
  return `docker run --rm ${mounts} busybox cp -a /from/. /to && rm -f ${link} && mv -T ${copy} ${link}`;
}
