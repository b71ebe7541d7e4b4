/** The containers, networks and local volumes of a copy. */
import type { Ctx } from '../../context.js';
import { type DockerClient, projectFilter } from '../../docker/client.js';
import { composeSourceOf } from '../../docker/compose-source.js';
import { PROJECT_LABEL } from '../../docker/container-labels.js';
import type { ContainerSummary, Volume } from '../../docker/shapes.js';
import { isAnonymousVolume } from '../../lib/anonymous-volumes.js';
import type { CopyDeps } from './deps.js';
import { closeBridge } from './isolation/network.js';
import { COPY_LABEL, type CopyRecord } from './record.js';
import { trialNameOf } from './trial-name.js';

/**
 * Removes them, also those that the user has added to its Compose file. The name of the project is not
 * enough: the user may have started another directory under that name. That of a trial is random.
 */
export async function removeContainers(ctx: Ctx, engine: DockerClient, copy: CopyRecord): Promise<void> {
  const { directory, id, name, original } = copy;
  const isOwn = ({ Labels }: ContainerSummary) =>
    name === trialNameOf(original, id) ||
    Labels[COPY_LABEL] === id ||
    composeSourceOf(Labels).directory === directory;
  const containers = (await engine.list(ctx, 'containers', projectFilter(name))).filter(isOwn);
  await Promise.all(containers.map(({ Id }) => engine.stopContainer(ctx, Id)));
  await Promise.all(containers.map(({ Id }) => engine.remove(ctx, 'containers', Id)));

  // The copy has each volume of its original read-only.
  const written = containers.flatMap(({ Mounts }) => Mounts).filter(({ RW }) => RW);
  const isOwnVolume = ({ Labels, Name }: Pick<Volume, 'Labels' | 'Name'>) =>
    Labels[COPY_LABEL] === id ||
    (written.some((one) => one.Name === Name) && (Labels[PROJECT_LABEL] === name || isAnonymousVolume(Name)));
  for (const { Name } of (await engine.list(ctx, 'volumes', { driver: ['local'] })).filter(isOwnVolume))
    await engine.remove(ctx, 'volumes', Name);
  const used = containers.flatMap(({ NetworkSettings }) => Object.keys(NetworkSettings.Networks));
  for (const { Id, Labels, Name } of await engine.list(ctx, 'networks', projectFilter(name)))
    if (Labels[COPY_LABEL] === id || used.includes(Name)) await engine.remove(ctx, 'networks', Id);
}

/**
 * Closes the host to the networks of all copies. Compose cannot say that, and each `up` or boot can make a
 * new bridge.
 */
export async function closeBridges(ctx: Ctx, { engine, setSysctl, store }: CopyDeps): Promise<void> {
  if ((await store.names()).length === 0) return;
  for (const { Id, Internal } of await engine.list(ctx, 'networks', { label: [COPY_LABEL] }))
    if (Internal === true)
      await closeBridge(setSysctl, Id).catch(async (reason: unknown) => {
        if ((await engine.inspect(ctx, 'networks', Id)) !== null) throw reason;
      });
}
