/** What the plan says about a backup job of the user, which a conversion can end without an error. */
import type { Ctx } from '../../../context.js';
import { isOwnContainer } from '../../../docker/container-labels.js';
import { nameOf } from '../../../docker/containers.js';
import { isWithin } from '../../../lib/paths.js';
import { few, forShell } from '../../../lib/text.js';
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
  const facts = local.map(([name, { directory }]): Fact => [
    TITLE,
    `${directory} ends. Give your job -v ${name}:/data:ro, or while a container uses the volume, this path: "$(docker volume inspect -f '{{.Mountpoint}}' ${name})/"`,
  ]);
  const readers = await findReaders(
    ctx,
    deps,
    local.map(([, { directory }]) => directory),
  );
  if (readers.length === 0) return facts;
  const text = `these containers read Docker's directory of volumes, and will no longer find this data there: ${few(readers, 20)}`;
  return [...facts, ['warning', text]];
}

/** Includes stopped containers, because cron may start them. */
async function findReaders(
  ctx: Ctx,
  { engine, userDisk }: ProjectDeps,
  directories: readonly string[],
): Promise<string[]> {
  const readers = new Set<string>();
  const containers = (await engine.list(ctx, 'containers')).filter((one) => !isOwnContainer(one));
  for (const container of containers)
    for (const { Source } of container.Mounts.filter(({ Type }) => Type === 'bind')) {
      const real = (await userDisk.targetOf(Source)) ?? Source;
      if (directories.some((one) => isWithin(one, real) || isWithin(real, one)))
        readers.add(nameOf(container));
    }
  return [...readers];
}
