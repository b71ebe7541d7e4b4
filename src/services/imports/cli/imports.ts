/** The commands `volume import` and `project import`. An import continues if its command is interrupted. */
import { realpath, stat } from 'node:fs/promises';
import type { InputOf } from '../../../admin/contract.js';
import { plain } from '../../../lib/text.js';
import type { BegunImport } from '../imports.js';
import { type CommandContext, exitCodes, Failure, type Output, type Run } from '../../../cli/command.js';
import { followOperation } from '../../../cli/operations.js';
import {
  CHANGE_TIMEOUT_MS,
  toComposeProject,
  describeProject,
  OPERATION_TIMEOUT_MS,
} from '../../projects/cli/snapshots.js';
import { readConfiguration } from '../../projects/cli/configuration.js';
import { parseOptArguments } from '../../../cli/volume-options.js';

interface ImportOptions {
  readonly opt: readonly string[];
  readonly recreate: boolean;
}

interface VolumeImportOptions extends ImportOptions {
  readonly from: string | undefined;
  readonly rbdImage: string | undefined;
}

export const importVolume: Run<VolumeImportOptions> = async ({ names: [volume = ''], options }, context) => {
  if (options.rbdImage !== undefined) return importImage(context, volume, options.rbdImage, options);
  const request: InputOf<'POST', '/v1/imports/volumes'> = {
    volume,
    from: options.from === undefined ? undefined : await findDirectory(options.from),
    options: parseOptArguments(options.opt),
    recreate: options.recreate,
  };
  const begun = await context.admin.post('/v1/imports/volumes', request, CHANGE_TIMEOUT_MS);
  return { document: { volume, ...begun }, text: `${volume}\n`, notes: await follow(context, begun) };
};

async function importImage(
  { admin }: CommandContext,
  volume: string,
  image: string,
  { from, opt, recreate }: VolumeImportOptions,
): Promise<Output> {
  if (from !== undefined || recreate)
    throw new Failure(
      exitCodes.usage,
      '--rbd-image makes a new volume of an image: leave --from and --recreate out',
    );
  const request: InputOf<'POST', '/v1/imports/images'> = { volume, image, options: parseOptArguments(opt) };
  const { remarks } = await admin.post('/v1/imports/images', request, CHANGE_TIMEOUT_MS);
  return { document: { volume }, text: `${volume}\n`, notes: remarks };
}

/** Runs `project import`. Standard output has only the lines for the Compose file. */
export const importProject: Run<ImportOptions> = async ({ names: [project = ''], options }, context) => {
  const { configuration } = await readConfiguration(
    toComposeProject(await describeProject(context, project)),
  );
  const copied = (configuration.services ?? []).map(({ name, copiedPaths }) => [name, copiedPaths] as const);
  const request: InputOf<'POST', '/v1/imports/projects'> = {
    project,
    copiedPaths: Object.fromEntries(copied),
    options: parseOptArguments(options.opt),
    recreate: options.recreate,
  };
  const begun = await context.admin.post('/v1/imports/projects', request, CHANGE_TIMEOUT_MS);
  const notes = [
    ...(begun.operation === null ? [`project ${project} has no local volumes of its own to import`] : []),
    ...(await follow(context, begun)),
    ...begun.skipped.map(
      (name) =>
        `volume ${name} stays local. To import it too: docker openebs volume import --recreate ${name}`,
    ),
  ];
  const lines = begun.volumes.map(({ key, name }) => `  ${plain(key)}: { name: ${name}, external: true }\n`);
  const heading =
    '# Put these lines into the Compose file, in place of its entries for these volumes.\nvolumes:\n';
  return { document: { project, ...begun }, text: lines.length === 0 ? '' : heading + lines.join(''), notes };
};

/** Returns the notes about the result. */
async function follow(context: CommandContext, { operation, originals }: BegunImport): Promise<string[]> {
  if (operation === null) return [];
  const { remark } = await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  const removal = `when everything works, free that space: docker volume rm ${originals.join(' ')}`;
  return originals.length === 0 ? [remark] : [remark, removal];
}

async function findDirectory(typed: string): Promise<string> {
  const found = await stat(typed).catch(() => null);
  if (found?.isDirectory() === true) return realpath(typed);
  throw new Failure(exitCodes.failed, `--from ${plain(typed)}: this host has no such directory`);
}
