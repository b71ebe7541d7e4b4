/** A host in memory with the project `wiki`, as people write it. */
import { mountsOf } from '../../../../src/docker/container-spec.js';
import type { ProtectRequest } from '../../../../src/services/projects/protection/planner.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { ctx } from '../../volume-host.js';
import { directoryOf, ImportHost } from '../imports/import-host.js';

export const DIRECTORY = '/srv/wiki';
export const ANONYMOUS = 'a'.repeat(64);
const COMPOSE = 'com.docker.compose';

/** Creates and starts the container of a service. */
export async function addService(
  host: ImportHost,
  service: string,
  Binds: readonly string[],
  labels: object = {},
): Promise<void> {
  const Labels = {
    [`${COMPOSE}.project`]: 'wiki',
    [`${COMPOSE}.service`]: service,
    [`${COMPOSE}.project.working_dir`]: DIRECTORY,
    [`${COMPOSE}.project.config_files`]: `${DIRECTORY}/compose.yaml`,
    ...labels,
  };
  const file = `${DIRECTORY}/compose.yaml`;
  host.disk.files.set(file, `${host.disk.files.get(file) ?? 'services:\n'}  ${service}: {}\n`);
  await host.engine.create(ctx, 'containers', service, {
    Image: 'app',
    Labels,
    HostConfig: { Binds, RestartPolicy: { Name: 'always' } },
  });
  await host.engine.startContainer(ctx, service);
}

/** `app` has a directory, a named volume and an anonymous one. Each has its name as its content. */
export async function startWiki(
  labels: object = {},
  settings: Partial<VolumeDeps> = {},
): Promise<ImportHost> {
  const host = await ImportHost.start(settings);
  const { engine } = host;
  engine.images.set('sha256:1', {});
  engine.tags.set('app', 'sha256:1').set('sha256:1', 'sha256:1');
  const Labels = { [`${COMPOSE}.project`]: 'wiki', [`${COMPOSE}.volume`]: 'cache' };
  await engine.create(ctx, 'volumes', 'wiki_cache', { Driver: 'local', Labels });
  await engine.create(ctx, 'volumes', ANONYMOUS, { Driver: 'local' });
  engine.directories.set(directoryOf('wiki_cache'), 'cache').set(directoryOf(ANONYMOUS), 'index');
  engine.directories.set(`${DIRECTORY}/data`, 'data');
  await addService(
    host,
    'app',
    [`${DIRECTORY}/data:/data`, 'wiki_cache:/cache', `${ANONYMOUS}:/index`],
    labels,
  );
  return host;
}

function requestOf(changes: Partial<ProtectRequest>): ProtectRequest {
  return {
    project: 'wiki',
    keep: [],
    convert: [],
    exclude: [],
    options: {},
    ...changes,
  };
}

export async function planOf(host: ImportHost, changes: Partial<ProtectRequest> = {}) {
  const plan = await host.on('one', () => host.protections.plan(ctx, requestOf(changes)));
  if ('running' in plan) throw new Error(`operation ${plan.running} is still running`);
  return plan;
}

/** Does what `project protect --yes` does, and returns its operation. */
export async function beginProtection(
  host: ImportHost,
  changes: Partial<ProtectRequest> = {},
): Promise<string | null> {
  const plan = await host.on('one', () => host.protections.plan(ctx, requestOf(changes)));
  if ('running' in plan) return plan.running;
  const agreed = plan.places.map(({ place }) => place.key);
  return host.on('one', () => host.protections.protect(ctx, requestOf(changes), agreed));
}

/** Also waits for its end. */
export async function protect(host: ImportHost, changes: Partial<ProtectRequest> = {}) {
  const id = await beginProtection(host, changes);
  return id === null ? null : host.ended({ id });
}

/**
 * Returns for each target of a container the source or the volume at its path, and what it would find there.
 */
export async function dataOf(
  host: ImportHost,
  container = 'app',
): Promise<Record<string, [string, string | undefined]>> {
  const { bound, containers, directories } = host.engine;
  const entries = mountsOf(containers.get(container)!.spec).map(async ({ source, target, type }) => {
    const { volumeId } = bound.get(source) ?? {};
    if (volumeId !== undefined)
      return [target, [host.engine.pathMounts.at(source)?.volume, host.world.contents.get(volumeId)]];
    if (type === 'bind') return [target, [source, directories.get(source)]];
    if (host.engine.localsOf(container).includes(source))
      return [target, [`local ${source}`, directories.get(directoryOf(source))]];
    return [target, [source, await host.contentOf(source)]];
  });
  return Object.fromEntries(await Promise.all(entries)) as Record<string, [string, string | undefined]>;
}
