/** A Compose project with one service, on a host of a `PluginCluster`. */
import { createHash } from 'node:crypto';
import { HASH_LABEL } from '../../src/docker/saved-container.js';
import type { PluginCluster } from './plugin-cluster.js';
import type { Node } from './services/snapshots/snapshot-cluster.js';
import { ctx } from './volume-host.js';

const COMPOSE = 'com.docker.compose';

export interface ProjectParts {
  readonly name?: string;
  readonly node?: Node;
  readonly image?: string;
  /** As in a Compose file, but with the names of volumes as Docker knows them. */
  readonly mounts: readonly string[];
  /** More fields of the service. */
  readonly service?: object;
  readonly otherServices?: object;
  /** Runs between the creation of the container and its start. */
  readonly beforeStart?: () => Promise<unknown>;
}

/** Does what `docker compose up -d --force-recreate` does in /srv/NAME. The container is `NAME-app`. */
export async function composeUp(cluster: PluginCluster, parts: ProjectParts): Promise<void> {
  const { image = 'app:1', mounts, name = 'shop', node = 'one', otherServices } = parts;
  const [docker, directory, container] = [cluster.dockers[node], `/srv/${name}`, `${name}-app`];
  const app = { image, volumes: mounts, ...parts.service };
  const hashOf = (value: unknown) => createHash('sha256').update(JSON.stringify(value)).digest('hex');
  const imageId = `sha256:${hashOf(image)}`;
  docker.images.set(imageId, {});
  docker.tags.set(image, imageId);
  cluster.disks[node].files.set(
    `${directory}/compose.yaml`,
    JSON.stringify({ services: { app, ...otherServices } }),
  );
  for (const [source = ''] of mounts.map((mount) => mount.split(':')))
    if (source.startsWith('/') && !docker.directories.has(source)) docker.directories.set(source, 'files');
  if (docker.containers.has(container)) await cluster.follow(['docker', 'compose', '-p', name, 'down'], node);
  await docker.createAsUser(ctx, 'containers', container, {
    Image: image,
    Labels: {
      [HASH_LABEL]: hashOf(app),
      [`${COMPOSE}.project`]: name,
      [`${COMPOSE}.service`]: 'app',
      [`${COMPOSE}.image`]: imageId,
      [`${COMPOSE}.project.working_dir`]: directory,
      [`${COMPOSE}.project.config_files`]: `${directory}/compose.yaml`,
    },
    HostConfig: { Binds: mounts },
  });
  await parts.beforeStart?.();
  await docker.startContainer(ctx, container);
}

/** Creates an openebs volume as Compose does. */
export async function createProjectVolume(
  cluster: PluginCluster,
  volume: string,
  {
    name = 'shop',
    node = 'one',
    options = {},
  }: Pick<ProjectParts, 'name' | 'node'> & { options?: Record<string, string> } = {},
): Promise<void> {
  await cluster.create(node, volume, 'data', options);
  await cluster.dockers[node].registerVolume(ctx, volume, {
    labels: { [`${COMPOSE}.project`]: name },
    options,
  });
}

/** Starts the project `shop` with the volume `db`, and protects it. */
export async function protectShop(cluster: PluginCluster, ...options: readonly string[]): Promise<void> {
  await createProjectVolume(cluster, 'db');
  await composeUp(cluster, { mounts: ['db:/data'] });
  await cluster.openebs(['project protect shop', ...options.map((option) => `-o ${option}`)].join(' '));
}
