/** The data and the secrets of other projects belong into their own backups. */
import type { Ctx } from '../../../context.js';
import { composeSourceOf } from '../../../docker/compose-source.js';
import { isOwnContainer, labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { asText } from '../../../lib/json.js';
import { isWithin } from '../../../lib/paths.js';
import type { Core } from '../../core.js';

/** A path in which a project or the plugin keeps its files. */
export interface ForeignPath {
  readonly path: string;
  /** Names the project if that is not protected, so that no backup may have these files. */
  readonly unprotected?: string | undefined;
}

/** @param saved the names of the projects that care for their own paths */
export async function findForeignPaths(
  ctx: Ctx,
  { config, engine, pathMounts, paths }: Core,
  ownDirectory: string,
  saved: readonly string[],
): Promise<ForeignPath[]> {
  const ofProjects = (await engine.list(ctx, 'containers')).flatMap((container) => {
    const labels = labelsOf(container);
    const [{ directory }, project] = [composeSourceOf(labels), asText(labels[PROJECT_LABEL])];
    const written = container.Mounts.filter(({ RW, Type }) => Type === 'bind' && RW);
    const unprotected = saved.includes(project) || isOwnContainer(container) ? undefined : project;
    const used = directory === '' ? [] : [directory, ...written.map(({ Source }) => Source)];
    return used.map((path) => ({ path, unprotected }));
  });
  const ofPlugin = [paths.state, config.dataDirectory ?? paths.state].map((path) => ({ path }));
  return [
    ...ofProjects.filter(({ path }) => !isWithin(ownDirectory, path)),
    ...pathMounts.all().map(({ path }) => ({ path })),
    ...ofPlugin,
  ];
}
