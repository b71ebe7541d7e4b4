/**
 * Finds the containers of a Compose project. The label alone is not enough: images that Compose builds have
 * it too.
 */
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import { projectFilter } from '../../docker/client.js';
import type { ContainerSummary, Image } from '../../docker/shapes.js';
import { composeProjectOf } from '../../docker/container-labels.js';
import { type HostAnswers, type ApiProxy, ANSWER_TIMEOUT_MS } from './api-proxy.js';

/** The hosts with containers of a project, and those that did not answer. */
export interface ProjectMembers extends Pick<HostAnswers, 'missing'> {
  readonly found: readonly { readonly host: EngineHost; readonly ids: readonly string[] }[];
}

/**
 * Asks all hosts for the containers of a Compose project. Stopped containers count too.
 * @param waitsIfBusy also wait for hosts that are busy
 */
export async function findMembers(
  ctx: Ctx,
  proxy: ApiProxy,
  project: string,
  waitsIfBusy: boolean,
): Promise<ProjectMembers> {
  const { found, missing } = await proxy.listAll(ctx, 'containers', projectFilter(project), { waitsIfBusy });
  const hosts = await Promise.all(
    found.map(async ({ host, value }) => ({ host, ids: await membersAmong(ctx, proxy, host, value) })),
  );
  return { found: hosts.filter(({ ids }) => ids.length > 0), missing };
}

async function membersAmong(
  ctx: Ctx,
  proxy: ApiProxy,
  host: EngineHost,
  containers: readonly ContainerSummary[],
): Promise<string[]> {
  const images = new Map<string, Image | null>();
  const inspectImage = async (id: string) => {
    if (!images.has(id)) {
      // If the host stops answering now, treat the image as deleted.
      const limited = withDeadline(ctx, ANSWER_TIMEOUT_MS);
      images.set(id, await proxy.inspect(limited, host, 'images', id).catch(() => null));
    }
    return images.get(id);
  };
  const ids: string[] = [];
  for (const container of containers)
    if ((await composeProjectOf(container, inspectImage)) !== '') ids.push(container.Id);
  return ids;
}
