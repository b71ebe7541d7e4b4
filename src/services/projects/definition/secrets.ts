/**
 * Adds to a definition the secrets and configs that Compose copies into a container at its first start. An
 * update removes the container before anybody could read them.
 */
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { API_SOCKET_LOGINS } from '../../../docker/compose-names.js';
import { containerStateOf } from '../../../docker/container-state.js';
import { readCopiedFiles } from '../../../docker/copied-files.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { Deployment } from '../model/deployment.js';

/** What is known about a container already. */
export interface Knowledge {
  readonly deployment: Deployment;
  /** The same container at an earlier capture. */
  readonly earlier?: SavedContainer | undefined;
  /** What was read when Docker reported its start. */
  readonly atStart?: SavedContainer['copiedFiles'];
}

export async function withSecrets(
  ctx: Ctx,
  engine: DockerClient,
  container: SavedContainer,
  { atStart = [], deployment, earlier }: Knowledge,
): Promise<SavedContainer> {
  const paths = copiedPathsIn(deployment, container.service);
  const known = atStart.length > 0 ? atStart : (earlier?.copiedFiles ?? []);
  // Some versions of Compose copy no logins, so only a start is a reason to look for them. Each read
  // mounts the volumes, which would take them from the new host of a move.
  const hasStarted = container.wasRunning && earlier?.wasRunning !== true;
  const isAwaited = (path: string) =>
    !known.some((one) => one.path === path) && (path !== API_SOCKET_LOGINS || hasStarted);
  if (!paths.some(isAwaited) || (earlier && (await hasNeverRun(ctx, engine, container))))
    return { ...container, copiedFiles: known };
  const copiedFiles = await readCopiedFiles(ctx, engine, container, paths).catch((err: unknown) => {
    // A snapshot or a backup reads them again, and reports the cause.
    ctx.log.debug({ container: container.name, err }, 'cannot read the secrets of a container');
    return known;
  });
  return { ...container, copiedFiles };
}

async function hasNeverRun(
  ctx: Ctx,
  engine: DockerClient,
  { id, wasRunning }: SavedContainer,
): Promise<boolean> {
  const inspected = wasRunning ? null : await engine.inspect(ctx, 'containers', id);
  return inspected !== null && !containerStateOf(inspected).hasRun;
}

/** Returns where Compose copies secrets and configs into the containers of a service. */
export function copiedPathsIn(
  { contents, services }: Pick<Deployment, 'contents' | 'services'>,
  service: string,
): readonly string[] {
  const read = (contents?.copiedPaths ?? []).filter((one) => one.service === service).map(({ path }) => path);
  return services?.find(({ name }) => name === service)?.copiedPaths ?? [...new Set(read)];
}
