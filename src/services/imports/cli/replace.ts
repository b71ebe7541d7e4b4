/** The command `volume restore` with `--replace`. The plugin finishes it without the command. */
import { exitCodes, Failure, type Run } from '../../../cli/command.js';
import { type PlanOptions, reviewPlan } from '../../../cli/consent.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { followOperation } from '../../../cli/operations.js';
import { size } from '../../../cli/output/table.js';
import { timeSince } from '../../../cli/point-in-time.js';
import { findDeleted, type RestoreOptions, restoreVolume } from '../../../cli/trash.js';
import { few } from '../../../lib/text.js';
import type { ReplacementPlan } from '../replacements.js';
import type { restoreJson } from './json.js';

const BEGIN_TIMEOUT_MS = 60_000;
/** A container can take long to stop. */
const OPERATION_TIMEOUT_MS = 3_600_000;

interface Options extends RestoreOptions, PlanOptions {
  readonly replace: boolean;
}

export const restoreOrReplace: Run<Options, JsonOf<typeof restoreJson>> = async (call, context) => {
  const { as, at, dryRun, replace } = call.options;
  const { admin } = context;
  if (!replace && (dryRun || call.names.length > 1))
    throw new Failure(exitCodes.usage, 'several volumes, and --dry-run, need --replace');
  if (!replace) return restoreVolume(call, context);
  if (as !== undefined) throw new Failure(exitCodes.usage, '--replace keeps the name: leave --as out');

  const volumes: string[] = [];
  for (const name of call.names) volumes.push(at === undefined ? name : await findDeleted(admin, name, at));
  const plan = await admin.post('/v1/replacement-plans', { volumes }, BEGIN_TIMEOUT_MS);
  const names = plan.volumes.map(({ restored }) => restored.name);
  const question = `Restore ${few(names)}, and set the present data aside?`;
  const planned = await reviewPlan(context, call.options, question, () => describePlan(plan));
  if (planned) return planned;

  const agreed = { volumes: plan.volumes.map(({ restored }) => restored.id) };
  const { operation, ...begun } = await admin.post('/v1/replacements', agreed, BEGIN_TIMEOUT_MS);
  const { remarks } = await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  const notes = begun.volumes.flatMap(({ keptAs, restored }) =>
    keptAs === null
      ? []
      : `the newer volume ${restored.name} is now ${keptAs}. If you do not need it: docker volume rm ${keptAs}`,
  );
  return {
    document: begun,
    text: names.map((name) => `${name}\n`).join(''),
    sentence: `restored volume ${few(names)}`,
    notes: [...notes, ...remarks],
  };
};

function describePlan({ containers, volumes }: ReplacementPlan): string[] {
  const users = 'these containers are created again, and lose their logs';
  return [
    ...volumes.flatMap(({ keptAs, restored: { allocatedBytes, deletedAt, name } }) => [
      `volume ${name} gets the data that was removed ${timeSince(deletedAt)} ago (${size(allocatedBytes)})`,
      ...(keptAs === null ? [] : [`its present data stays as ${keptAs}`]),
    ]),
    ...(containers.length > 0 ? [`${users}: ${few(containers, 50)}`] : []),
  ];
}
