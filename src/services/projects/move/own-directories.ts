/** Decides what a move copies of the directory of a project, and of the git checkout around it. */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { forShell, plain } from '../../../lib/text.js';
import type { ProjectDeps } from '../deps.js';
import type { Definition } from '../model/definition.js';
import type { Place } from '../model/place.js';
import { dataPathOf, isInPlace } from '../places/own-directories.js';
import { below, findOwnDirectories, measureDirectory } from '../places/measurement.js';
import type { DirectoryCopy } from '../sending/own-directories.js';
import { loss, note, type PreflightFinding } from './findings.js';

export interface DirectoriesPlan {
  readonly findings: PreflightFinding[];
  readonly directoryCopies: DirectoryCopy[];
}

export async function planOwnDirectories(
  ctx: Ctx,
  deps: ProjectDeps,
  definition: Definition,
  rules: Pick<DirectoryCopy, 'replaces' | 'skipsHoles'>,
): Promise<DirectoriesPlan> {
  const { deployment, project } = definition;
  const places = await deps.tracker.placesOf(ctx, definition);
  const directories = await findOwnDirectories(ctx, deps, deployment);
  // paths.ts decides about what containers mount. Build contexts go along, and so does what root keeps.
  const goesAlong = ({ isLeftOut, kind, mounts }: Place) =>
    kind === 'project files' && !isLeftOut && mounts.length === 0;
  const staying = places.filter((place) => !goesAlong(place));
  const savedProjects = [project, ...deps.tracker.protectedProjects().map(({ name }) => name)];
  const plan: DirectoriesPlan = { findings: [], directoryCopies: [] };
  for (const directory of directories.filter((one) => !isInPlace(staying, one))) {
    const { isHome, omitted, realPath, unsaved } = await measureDirectory(
      ctx,
      deps,
      { deployment, places, savedProjects },
      directory,
    );
    for (const { path: file, reason } of unsaved) {
      const text = plain(`${file} is not copied, because ${reason}`);
      const leaveOut = `docker openebs project protect ${project} --exclude ${forShell(plain(file))}`;
      plan.findings.push(
        isHome ? note(text) : loss(`${text}. Copy it yourself. To leave it out: ${leaveOut}`),
      );
    }
    if (unsaved.some((one) => one.path === directory)) continue;
    const isSent = (name: string) =>
      places.some((one) => goesAlong(one) && one.source === path.join(directory, name));
    const others = below(directory, [...directories, ...staying.flatMap((one) => dataPathOf(one) ?? [])]);
    const left = [...new Set([...omitted.filter((name) => !isSent(name)), ...others])];
    plan.directoryCopies.push({ path: directory, realPath, omitted: left, ...rules });
    plan.findings.push(note(plain(`the other files in ${directory} go along`)));
  }
  return plan;
}
