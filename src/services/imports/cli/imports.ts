/** The command `volume import`. An import continues if its command is interrupted. */
import { realpath, stat } from 'node:fs/promises';
import type { InputOf } from '../../../admin/contract.js';
import { few, plain } from '../../../lib/text.js';
import type { ImportPreview } from '../imports.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  type Run,
} from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, reviewPlan } from '../../../cli/consent.js';
import { followOperation } from '../../../cli/operations.js';
import { parseOptArguments } from '../../../cli/volume-options.js';
import type { importedVolumeJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

const BEGIN_TIMEOUT_MS = 5 * 60_000;
/** A copy of a large volume takes hours. */
const COPY_TIMEOUT_MS = 24 * 3_600_000;

interface VolumeImportOptions extends PlanOptions {
  readonly opt: readonly string[];
  readonly recreate: boolean;
  readonly from: string | undefined;
  readonly rbdImage: string | undefined;
}

export const importVolume: Run<VolumeImportOptions, JsonOf<typeof importedVolumeJson>> = async (
  { names: [volume = ''], options },
  context,
) => {
  if (options.rbdImage !== undefined) return importImage(context, volume, options.rbdImage, options);
  const request: InputOf<'POST', '/v1/imports/volumes'> = {
    volume,
    from: options.from === undefined ? undefined : await findDirectory(options.from),
    options: parseOptArguments(options.opt),
    recreate: options.recreate,
  };
  let plan: string[] = [];
  const dryRun = await reviewPlan(
    context,
    options,
    options.recreate ? `Import ${volume}?` : null,
    async () => {
      plan = describePlan(
        request,
        await context.admin.post('/v1/imports/volume-plans', request, BEGIN_TIMEOUT_MS),
      );
      return plan;
    },
  );
  if (dryRun) return dryRun;
  const { warnings, ...begun } = await context.admin.post('/v1/imports/volumes', request, BEGIN_TIMEOUT_MS);
  const unseen = warnings.filter((line) => !plan.includes(line));
  if (unseen.length > 0) printLines(context, unseen);
  const { remarks } = await followOperation(context, begun.operation, COPY_TIMEOUT_MS);
  return { document: { volume, ...begun }, text: `${volume}\n`, notes: [...remarks] };
};

function describePlan(
  { from, volume }: InputOf<'POST', '/v1/imports/volumes'>,
  { containers, originals, warnings }: ImportPreview,
): string[] {
  const users = 'these containers are created again with their own files, and lose their logs';
  return [
    `the files of ${from ?? `the local volume ${volume}`} are copied into the new openebs volume ${volume}`,
    ...originals.map((name) => `the original stays as ${name}`),
    ...(containers.length > 0 ? [`${users}: ${few(containers, 50)}`] : []),
    ...warnings,
  ];
}

async function importImage(
  { admin }: CommandContext,
  volume: string,
  image: string,
  { dryRun, from, opt, recreate }: VolumeImportOptions,
): Promise<Output<JsonOf<typeof importedVolumeJson>>> {
  if (from !== undefined || recreate)
    throw new Failure(
      exitCodes.usage,
      '--rbd-image makes a new volume of an image: leave --from and --recreate out',
    );
  const request: InputOf<'POST', '/v1/imports/images'> = { volume, image, options: parseOptArguments(opt) };
  if (dryRun) {
    await admin.post('/v1/imports/images', { ...request, isPreview: true }, BEGIN_TIMEOUT_MS);
    return outputOfPlan([
      `image ${image} gets a new name as volume ${volume}, and its files move into its directory "data"`,
    ]);
  }
  const { remarks } = await admin.post('/v1/imports/images', request, BEGIN_TIMEOUT_MS);
  return { document: { volume }, text: `${volume}\n`, notes: remarks };
}

async function findDirectory(typed: string): Promise<string> {
  const found = await stat(typed).catch(() => null);
  if (found?.isDirectory() === true) return realpath(typed);
  throw new Failure(exitCodes.failed, `--from ${plain(typed)}: this host has no such directory`);
}
