/**
 * Predicts what the containers of a new Compose project will need. Compose creates them one after the other,
 * but the first one decides the host of all. Its labels name the Compose files, so the plugin reads the other
 * services there.
 */
import type { Ctx } from '../../context.js';
import { composeSourceOf } from '../../docker/compose-source.js';
import { projectOf } from '../../docker/container-spec.js';
import type { HostFiles } from '../../docker/host-files.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { IsolatedModule } from '../../lib/isolated-module.js';
import type * as forecasts from './compose-forecast.js';
import type { Forecast } from './compose-forecast.js';

/** For a container that does not come from Compose files. */
export const NO_FORECAST: Forecast = { specs: [], isUncertain: false };
const UNKNOWN: Forecast = { specs: [], isUncertain: true };

/** A container may have written the files. The placement checks each path of the result on each host. */
const parser = new IsolatedModule<typeof forecasts>(new URL('./compose-forecast', import.meta.url), {
  resultBytes: 128 * 1024,
});

/**
 * Reads the Compose files of a container's project, and returns what its services will need. Never rejects.
 * @param first a container of the project
 */
export async function forecastFor(
  ctx: Ctx,
  files: Pick<HostFiles, 'read'>,
  first: ContainerSpec,
): Promise<Forecast> {
  const { directory, files: names } = composeSourceOf(first.Labels ?? {});
  if (directory === '') return NO_FORECAST;
  if (names.length === 0) return UNKNOWN;
  const project = { name: projectOf(first), directory };
  try {
    const texts: string[] = [];
    for (const name of names) {
      const [found] = await files.read(ctx, name);
      if (!found) return UNKNOWN;
      texts.push(found.content);
    }
    return await parser.call(ctx, 'forecastFromComposeFiles', [project, texts]);
  } catch (reason) {
    // For example, Compose runs on a laptop.
    ctx.log.debug(
      { project: project.name, files: names, cause: AppError.from(reason).message },
      'cannot read the Compose files',
    );
    return UNKNOWN;
  }
}
