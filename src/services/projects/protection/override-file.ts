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

type Directory = OverrideFile['directories'][number];

/** For a project whose state no longer lists its directories. As it stands, its copy fails. */
const UNKNOWN_DIRECTORY: Directory = { path: 'PATH', volume: 'VOLUME' };
const WHICH_DIRECTORIES =
  'Repeat the lines with PATH and VOLUME for each link PATH that leads to /proc/moved-to-openebs-volume/VOLUME.';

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
  // While the file exists, the volumes have the data, whatever is at the paths.
  const directories: Directory[] = known === undefined && files.length > 0 ? [UNKNOWN_DIRECTORY] : [];
  for (const one of known?.directories ?? [])
    if (files.length > 0 || (await userDisk.kindOf(ctx, one.path)) !== 'directory') directories.push(one);
  if (files.length + directories.length === 0) return;
  const commands = [
    `docker compose --project-name ${project} stop`,
    ...directories.flatMap(copyCommands),
    ...files.map((file) => `rm ${forShell(file)}`),
  ];
  throw new AppError('conflict', [
    `project ${project} gets its volumes from an override file of an earlier version, so "unprotect" cannot return its data by itself. Nothing was changed.`,
    'If that file mounts a volume that these commands do not copy, first add that mount to your own Compose file.',
    ...(known ? [] : [`So too for each "driver: openebs" in it. ${WHICH_DIRECTORIES}`]),
    'Run as root:',
    // After a failure, the file must stay.
    ...commands.map((command) => `  ${command} &&`),
    `  docker openebs project unprotect ${project}`,
    `Then run "docker compose up -d" in ${deployment.source.directory}, without that file. When the project works, remove the volumes that you have copied, and the links NAME.~1~.`,
  ]);
}

/** What is at the path is set aside, and only when the copy is complete. */
function copyCommands({ path, volume }: Directory): string[] {
  const [name, copy] = [forShell(volume), forShell(`${path}.from-openebs`)];
  return [
    // `docker run` would create a missing volume, and copy nothing.
    `docker volume inspect ${name} >/dev/null && rm -rf ${copy}`,
    `docker run --rm -v ${name}:/from:ro -v ${copy}:/to busybox cp -a /from/. /to`,
    `sync -f ${copy} && mv -T --backup=numbered ${copy} ${forShell(path)}`,
  ];
}
