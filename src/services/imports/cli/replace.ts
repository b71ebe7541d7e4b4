/** The command `volume restore` with `--replace`. The plugin finishes it without the command. */
import { exitCodes, Failure, printLines, type Run } from '../../../cli/command.js';
import { requireConsent, type YesOption } from '../../../cli/consent.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { followOperation } from '../../../cli/operations.js';
import { type Fact, facts, size } from '../../../cli/output/table.js';
import { timeSince } from '../../../cli/point-in-time.js';
import { findDeleted, type RestoreOptions, restoreVolume } from '../../../cli/trash.js';
import { few } from '../../../lib/text.js';
import type { ReplacementPlan } from '../replacements.js';
import type { restoreJson } from './json.js';

const BEGIN_TIMEOUT_MS = 60_000;
/** A container can take long to stop. */
const OPERATION_TIMEOUT_MS = 3_600_000;

interface Options extends RestoreOptions, YesOption {
  readonly replace: boolean;
  readonly dryRun: boolean;
}

export const restoreOrReplace: Run<Options, JsonOf<typeof restoreJson>> = async (call, context) => {
  const { as, at, dryRun, replace, yes } = call.options;
  const { admin } = context;
  if (!replace && (dryRun || call.names.length > 1))
    throw new Failure(exitCodes.usage, 'several volumes, and --dry-run, need --replace');
  if (!replace) return restoreVolume(call, context);
  if (as !== undefined) throw new Failure(exitCodes.usage, '--replace keeps the name: leave --as out');

  const volumes: string[] = [];
  for (const name of call.names) volumes.push(at === undefined ? name : await findDeleted(admin, name, at));
  const plan = await admin.post('/v1/replacement-plans', { volumes }, BEGIN_TIMEOUT_MS);
  if (dryRun) return { document: plan, text: describePlan(plan) };
  printLines(context, describePlan(plan));
  const names = plan.volumes.map(({ restored }) => restored.name);
  const question = `Restore ${few(names)}, and set the present data aside?`;
  await requireConsent(context, { yes }, { question, outcome: 'nothing was restored' });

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

function describePlan({ containers, volumes }: ReplacementPlan): string {
  const ofVolumes = volumes.flatMap(({ keptAs, restored }): Fact[] => [
    [
      'restores',
      `${restored.name}, removed ${timeSince(restored.deletedAt)} ago (${size(restored.allocatedBytes)})`,
    ],
    ['sets aside', keptAs === null ? '' : `the present volume ${restored.name}, as ${keptAs}`],
  ]);
  const lost = 'They lose their logs, and the files outside of their volumes';
  return facts([...ofVolumes, ['recreates', containers.length > 0 ? `${few(containers, 10)}. ${lost}` : '']]);
}
