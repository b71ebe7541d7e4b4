/** What the plan says about a backup job of the user, which a conversion can end without an error. */
import type { Ctx } from '../../../context.js';
import { forShell } from '../../../lib/text.js';
import { describeNewPath, describeReaders } from '../../imports/front.js';
import type { ProjectDeps } from '../deps.js';
import type { Place } from '../model/place.js';

type Fact = readonly [name: string, value: string];

const TITLE = 'own backup';

/** @param converted the places that become volumes */
export async function describeOtherBackups(
  ctx: Ctx,
  deps: ProjectDeps,
  converted: readonly Place[],
): Promise<Fact[]> {
  const sourcesOf = (kind: Place['kind']) =>
    converted.filter((one) => one.kind === kind).map(({ source }) => source);
  const volumes = sourcesOf('local volume');
  return [...describeDirectories(sourcesOf('directory')), ...(await describeVolumes(ctx, deps, volumes))];
}

function describeDirectories(directories: readonly string[]): Fact[] {
  if (directories.length === 0) return [];
  const text =
    `give your job these paths: ${directories.map(forShell).join(' ')}. Each gets a mount, which a job skips ` +
    'if it stays on one file system (restic, borg or tar with --one-file-system, rsync -x)';
  return [[TITLE, text]];
}

async function describeVolumes(ctx: Ctx, deps: ProjectDeps, volumes: readonly string[]): Promise<Fact[]> {
  if (volumes.length === 0) return [];
  const local = [...(await deps.engine.localVolumes(ctx))].filter(([name]) => volumes.includes(name));
  const directories = local.map(([, { directory }]) => directory);
  return [
    ...local.map(([name, { directory }]): Fact => [TITLE, describeNewPath(name, directory)]),
    ...(await describeReaders(ctx, deps, directories)).map((text): Fact => ['warning', text]),
  ];
}
