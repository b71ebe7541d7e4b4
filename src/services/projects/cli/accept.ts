/** The command with which root agrees to the changed paths of a project, and to what it has lost. */
import { exitCodes, Failure, printLines, type Run } from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { count, plain } from '../../../lib/text.js';
import type { PathChange } from '../model/state.js';
import { openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS } from './snapshots.js';
import type { acceptedPathsJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

/** Runs `project accept`. The plugin accepts only what the command has shown. */
export const acceptChanges: Run<PlanOptions, JsonOf<typeof acceptedPathsJson>> = async (
  { names: [project = ''], options },
  context,
) => {
  const { admin } = await openProject(context, project);
  const accept = (changes: readonly PathChange[]) =>
    admin.post('/v1/projects/accepted-paths', { project, changes }, CHANGE_TIMEOUT_MS);
  const { changes, refusals } = await accept([]);
  const acceptLosses = (ids: readonly string[]) =>
    admin.post('/v1/projects/accepted-losses', { project, ids }, CHANGE_TIMEOUT_MS);
  const { losses } = await acceptLosses([]);
  const lost = losses.map(({ what }) => what);
  const warnings = refusals.map((text) => `${text}. Then run "docker compose up -d", and this command again`);
  const output = { document: { project, changes, refusals, losses: lost }, text: `${project}\n` };
  if (changes.length + losses.length === 0)
    return {
      ...output,
      notes: [`no path of project ${project} has changed, and it has lost nothing`, ...warnings],
    };

  const plan = [...changes.flatMap(linesOf), ...lost, ...warnings];
  if (options.dryRun) return { ...outputOfPlan(plan), document: output.document };
  printLines(context, plan);
  await requireConsent(context, options, {
    question:
      changes.length > 0
        ? `Let backups read and rollbacks write ${count(changes.length, 'new path')}?`
        : 'This deletes nothing. Keep the project as it is?',
    outcome: 'nothing was accepted',
  });
  if (changes.length > 0 && (await accept(changes)).changes.length > 0)
    throw new Failure(
      exitCodes.failed,
      `nothing was accepted, because the paths of project ${project} have changed again: repeat the command`,
    );
  if (losses.length > 0) await acceptLosses(losses.map(({ id }) => id));
  return output;
};

function linesOf({ agreed, now, path }: PathChange): string[] {
  return [plain(path), `  was: ${plain(agreed ?? 'not in the project')}`, `  now: ${plain(now)}`];
}
