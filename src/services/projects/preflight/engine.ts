/** Finds the reasons for which the engine of this host would refuse the containers of a project. */
import { cpus } from 'node:os';
import type { Ctx } from '../../../context.js';
import type { EngineInfo } from '../../../docker/about-engine.js';
import type { DockerClient } from '../../../docker/client.js';
import { isOlder } from '../../../docker/engine-api.js';
import { runsOn } from '../../../docker/images.js';
import type { Core } from '../../core.js';
import { type Blocker, blocker } from './result.js';
import { type Needs, originOf } from './needs.js';

export async function checkNames(
  ctx: Ctx,
  { engine, records }: Core,
  { containers, volumes }: Needs,
): Promise<Blocker[]> {
  const blockers: Blocker[] = [];
  for (const name of containers)
    if (await engine.inspect(ctx, 'containers', name))
      blockers.push(blocker('name', `has a container with the name ${name}: rename or remove it`));
  // Lists the volumes, because inspecting an openebs volume would register it in the engine without its
  // labels.
  const local = volumes.length === 0 ? [] : await engine.list(ctx, 'volumes', { driver: ['local'] });
  for (const { Name, Options } of local) {
    const needed = volumes.find(({ name }) => name === Name);
    if (needed === undefined || needed.origin === originOf(Options)) continue;
    const hidesOurs = needed.origin === null && (await records.fetch(ctx, Name)) !== null;
    const text = `has a local volume with the name ${Name}, which the project would get instead of its own: remove that one only if nobody needs its data`;
    blockers.push(blocker(hidesOurs ? 'name' : 'other_volume', text));
  }
  return blockers;
}

export async function checkArchitecture(
  ctx: Ctx,
  engine: DockerClient,
  { images }: Needs,
): Promise<Blocker[]> {
  const own = await engine.architecture(ctx);
  return images
    .filter(({ architecture }) => !runsOn({ Architecture: architecture }, own))
    .map(({ reference, architecture }) =>
      blocker('architecture', `cannot run the image ${reference}, which is for ${architecture}`),
    );
}

/**
 * Call it after `checkNames`, whose list of volumes makes the engine find the volume plugins that it does not
 * manage.
 */
export async function checkFeatures(ctx: Ctx, engine: DockerClient, needs: Needs): Promise<Blocker[]> {
  const info = await engine.info(ctx);
  const plugins = (await engine.list(ctx, 'plugins'))
    .filter(({ Enabled }) => Enabled)
    .map(({ Name }) => Name);
  return [
    ...checkVersion(info, needs),
    ...checkRuntimes(info, needs),
    ...checkDrivers('log', ['none', ...info.logDrivers, ...plugins], needs),
    ...checkDrivers('network', [...info.networkDrivers, ...plugins], needs),
    ...checkDrivers('volume', [...info.volumeDrivers, ...plugins], needs),
    ...checkProcessors(info, needs),
  ];
}

function checkVersion(info: EngineInfo, { features = [] }: Needs): Blocker[] {
  return features
    .filter(({ version }) => isOlder(info.version, version))
    .map(({ name, version }) =>
      blocker('runtime', `has Docker ${info.version}, but ${name} needs ${version}: upgrade Docker there`),
    );
}

/** The engine finds a runtime such as io.containerd.runsc.v1 by itself, and does not list it. */
function checkRuntimes(info: EngineInfo, { runtimes }: Needs): Blocker[] {
  return runtimes
    .filter((name) => !info.runtimes.includes(name) && !name.includes('.'))
    .map((name) => blocker('runtime', `lacks the runtime ${name}: install it there`));
}

function checkDrivers(
  kind: keyof Needs['drivers'],
  present: readonly string[],
  { drivers }: Needs,
): Blocker[] {
  return drivers[kind]
    .filter((name) => !present.includes(name) && !present.includes(`${name}:latest`))
    .map((name) => blocker('driver', `lacks the ${kind} driver ${name}: install it there`));
}

function checkProcessors(info: EngineInfo, { lastProcessor, processors }: Needs): Blocker[] {
  const problems: string[] = [];
  if (processors > info.processors)
    problems.push(
      `has fewer processors than the limit of ${String(processors)} of a container: lower that limit`,
    );
  // The engine does not count isolated processors, but a cpuset can name them.
  if (lastProcessor >= info.processors && lastProcessor >= cpus().length)
    problems.push(`lacks processor ${String(lastProcessor)} of a container's cpuset: change that cpuset`);
  return problems.map((text) => blocker('processors', text));
}
