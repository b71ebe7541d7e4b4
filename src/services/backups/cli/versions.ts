/** The command `backup find`, and `backup restore --snapshot`, which gets what it has found in a snapshot. */
import { existsSync } from 'node:fs';
import { lstat, open, realpath } from 'node:fs/promises';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, type Output, type Run } from '../../../cli/command.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { lines, size } from '../../../cli/output/table.js';
import { describeTime } from '../../../cli/point-in-time.js';
import { forShell, quote } from '../../../lib/text.js';
import type { Version } from '../restore/versions/model.js';
import { copyOut, withStaging } from './files.js';
import type { restorationJson, versionRowJson } from './json.js';
import { prepareDirectory } from './restore/directory.js';
import { openDirectory, pathOf } from './restore/project-files.js';
import type { RestoreOptions } from './restore/request.js';
import { READ_TIMEOUT_MS } from './time-limits.js';

interface FindOptions extends ListOptions {
  readonly project: string | undefined;
  readonly path: string | undefined;
}

export const findVersions: Run<FindOptions, readonly JsonOf<typeof versionRowJson>[]> = async (
  { options },
  { admin },
) => {
  const { path: typed, project } = options;
  if (project === undefined || typed === undefined)
    throw new Failure(exitCodes.usage, 'say what to find: --project NAME --path PATH');
  const request = { project, path: typed, workingDirectory: process.cwd() };
  const { problems, versions } = await admin.post('/v1/file-versions', request, READ_TIMEOUT_MS);
  if (versions.length === 0)
    throw new Failure(exitCodes.failed, [
      `found ${quote(typed, 200)} in no snapshot or backup of ${project}: "docker openebs backup browse" lists a directory`,
      ...problems,
    ]);
  const { repositories } = await admin.get('/v1/repositories');
  const optionsOf = ({ id, repository }: Version) =>
    repository === undefined
      ? `--snapshot ${id}`
      : `--at ${id}${repositories.length > 1 ? ` --repo ${repository}` : ''}`;
  const items = versions.map((one) => ({
    repository: undefined,
    modifiedAt: undefined,
    ...one,
    options: optionsOf(one),
  }));
  const rowOf = (one: (typeof items)[number]) => [
    one.id,
    one.source,
    describeTime(one.time),
    one.type === 'file' ? size(one.sizeBytes) : one.type.replace(/^dir$/, 'directory'),
    one.modifiedAt === undefined ? '-' : `${new Date(one.modifiedAt).toISOString().slice(0, 19)}Z`,
    one.options,
  ];
  const command = `docker openebs backup restore --project ${project} --path ${forShell(typed)} --to DIRECTORY`;
  return {
    ...listOf({ items, heads: ['ID', 'IN', 'TAKEN', 'SIZE', 'MODIFIED', 'OPTIONS'], rowOf }, options),
    notes: [...problems, ...(options.quiet ? [] : [`to get one, add its options to: ${command}`])],
    exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
};

/** Replaces nothing. As from a backup, a file belongs to the user, and a directory keeps its owners. */
export async function restoreFromSnapshot(
  context: CommandContext,
  { at, dryRun, path: paths, project, repo, to }: RestoreOptions,
  snapshot: string,
): Promise<Output<JsonOf<typeof restorationJson>>> {
  const [typed, ...others] = paths;
  if (
    project === undefined ||
    typed === undefined ||
    to === undefined ||
    others.length + at.length > 0 ||
    repo
  )
    throw new Failure(
      exitCodes.usage,
      '--snapshot needs --project, --to and one --path, and no --at or --repo',
    );
  const request = { project, path: typed, workingDirectory: process.cwd(), snapshot };
  const { problems, versions } = await context.admin.post('/v1/file-versions', request, READ_TIMEOUT_MS);
  const [version] = versions;
  if (version === undefined)
    throw new Failure(exitCodes.failed, [
      `no snapshot ${quote(snapshot)} of ${project} has ${quote(typed, 200)}: "docker openebs backup find" lists those that do`,
      ...problems,
    ]);
  if (!['file', 'dir'].includes(version.type))
    throw new Failure(
      exitCodes.failed,
      `${typed} is neither a regular file nor a directory in that snapshot`,
    );
  const shown = path.resolve(to, path.basename(path.resolve(typed)));
  if (existsSync(shown))
    throw new Failure(exitCodes.failed, `${shown} exists already: name another directory with --to`);
  if (dryRun) {
    const document = { restores: [], directories: [], files: [shown], problems: [] };
    return { document, text: lines([`would write ${shown}`]) };
  }
  const copyTo = async (directory: string) => {
    const target = path.join(await realpath(directory), path.basename(shown));
    await context.admin.post('/v1/file-versions/copy', { ...request, target }, READ_TIMEOUT_MS);
    return target;
  };
  if (version.type === 'dir') {
    await prepareDirectory(shown);
    await copyTo(path.dirname(shown));
  } else
    await withStaging({ ...version, name: typed, remedy: 'get the directory above it' }, async (staging) => {
      const copied = await copyTo(staging);
      if (!(await lstat(copied)).isFile()) throw new Failure(exitCodes.failed, `${typed} is no regular file`);
      await using file = await open(copied, 'r');
      await using directory = await openDirectory(path.dirname(shown));
      await copyOut(context, file, { path: path.join(pathOf(directory), path.basename(shown)), shown });
    });
  return {
    document: { restored: [shown], projects: [], problems: [] },
    text: lines([shown]),
    notes: [`from snapshot ${version.id} of ${describeTime(version.time)}`],
  };
}
