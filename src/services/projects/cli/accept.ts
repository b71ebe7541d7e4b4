/** The command with which root agrees to the changed paths of a project. */
import { exitCodes, Failure, printLines, type Run } from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { count, plain } from '../../../lib/text.js';
import type { PathChange } from '../model/state.js';
import { openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS } from './snapshots.js';
import type { acceptedPathsJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

/** Runs `project accept`. The plugin accepts only what the command has shown. */
export const acceptPaths: Run<PlanOptions, JsonOf<typeof acceptedPathsJson>> = async (
  { names: [project = ''], options },
  context,
) => {
  const { admin } = await openProject(context, project);
  const accept = (changes: readonly PathChange[]) =>
    admin.post('/v1/projects/accepted-paths', { project, changes }, CHANGE_TIMEOUT_MS);
  const { changes, refusals } = await accept([]);
  const warnings = refusals.map((text) => `${text}. Then run "docker compose up -d", and this command again`);
  const output = { document: { project, changes, refusals }, text: `${project}\n` };
  if (changes.length === 0)
    return { ...output, notes: [`no path of project ${project} has changed`, ...warnings] };

  const plan = [...changes.flatMap(linesOf), ...warnings];
  if (options.dryRun) return { ...outputOfPlan(plan), document: output.document };
  printLines(context, plan);
  await requireConsent(context, options, {
    question: `Let backups read and rollbacks write ${count(changes.length, 'new path')}?`,
    outcome: 'nothing was accepted',
  });
  if ((await accept(changes)).changes.length === 0) return output;
  throw new Failure(
    exitCodes.failed,
    `nothing was accepted, because the paths of project ${project} have changed again: repeat the command`,
  );
};

function linesOf({ agreed, now, path }: PathChange): string[] {
  return [plain(path), `  was: ${plain(agreed ?? 'not in the project')}`, `  now: ${plain(now)}`];
}
