/** The commands `project protect` and `project unprotect`. Each asks, follows one operation, and prints. */
import type { InputOf } from '../../../admin/contract.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  type Run,
} from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { offerNotification } from '../../../cli/notify.js';
import { followMove, followOperation } from '../../../cli/operations.js';
import { facts, size, table } from '../../../cli/output/table.js';
import { parseOptArguments } from '../../../cli/volume-options.js';
import { shownNameOf } from '../../../lib/anonymous-volumes.js';
import { few, plain } from '../../../lib/text.js';
import type { PlannedPlace, ProtectionPlan } from '../protection/planner.js';
import type { RemovalPreview } from '../protection/protections.js';
import { describeProject, notesOnProject, usersOf } from './inspect.js';
import { type OpenProject, openProject } from './open-project.js';
import { findOriginals, nameOriginals, notesOnOriginals } from './originals.js';
import { describeSnapshots } from './inspect.js';
import { CHANGE_TIMEOUT_MS, OPERATION_TIMEOUT_MS } from './snapshots.js';
import { describePlace, gapOf, isBackedUpInPlace } from '../places/place.js';
import type { protectedProjectJson, unprotectedProjectJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

interface ProtectOptions extends PlanOptions {
  readonly pool: string | undefined;
  readonly keep: readonly string[];
  readonly convert: readonly string[];
  readonly exclude: readonly string[];
  readonly opt: readonly string[];
}

const UNCHANGED = 'nothing was changed';
/** This much is read again within seconds. */
const BRIEF_BYTES = 2 ** 30;

export const protectProject: Run<ProtectOptions, JsonOf<typeof protectedProjectJson>> = async (
  { names: [project = ''], options },
  context,
) => {
  const { keep, convert, exclude, pool } = options;
  const request: InputOf<'POST', '/v1/projects/protection-plans'> = {
    project,
    keep,
    convert,
    exclude,
    options: parseOptArguments(options.opt),
    pool,
  };
  const open = await openProject(context, project);
  const { admin } = open;
  const plan = await admin.post('/v1/projects/protection-plans', request, CHANGE_TIMEOUT_MS);
  if ('running' in plan) {
    if (options.dryRun) return { document: plan, text: `operation ${plan.running} protects the project\n` };
    const { remarks } = await followMove(context, plan.running);
    return report(open, true, [
      ...remarks,
      'an earlier command had begun this: if this one has other options, repeat it',
    ]);
  }
  const text = describePlan(open, plan);
  // A project that is not protected yet has no such time.
  const protection = { ...plan.protection, since: plan.protection.since || null };
  if (options.dryRun) return { document: { ...plan, protection }, text, notes: [...plan.objections] };
  const nothingNew = [`project ${project} is protected already, and has nothing new`];
  if (!plan.isNew) return report(open, false, nothingNew);
  printLines(context, text);
  // A pipe and the dashboard can carry the consent, but not the offers that answer an objection.
  const asksPerson = !options.yes && context.input.isTerminal && context.isOnScreen === true;
  if (!asksPerson && plan.objections.length > 0)
    throw new Failure(exitCodes.usage, `${UNCHANGED}: ${plan.objections.join('. Also, ')}`);
  await requireConsent(context, options, { question: `Protect ${project}?`, outcome: UNCHANGED });
  for (const { offerBeforeProtect } of asksPerson ? context.services : [])
    await offerBeforeProtect?.(context, plan.protection.options);
  const agreed = plan.places.filter(({ volume }) => volume !== null).map(({ place }) => place.key);
  const { operation } = await admin.post(
    '/v1/projects/protections',
    { ...request, agreed },
    CHANGE_TIMEOUT_MS,
  );
  const notes = operation === null ? nothingNew : (await followMove(context, operation)).remarks;
  return report(open, operation !== null, [...notes, ...(asksPerson ? await offerTheRest(context) : [])]);
};

/** Returns why the offer has failed. The project is protected all the same. */
async function offerTheRest(context: CommandContext): Promise<string[]> {
  try {
    await offerNotification(context);
    return [];
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    return [reason.message];
  }
}

async function report(
  { admin, view }: OpenProject,
  isChanged: boolean,
  notes: readonly string[],
): Promise<Output<JsonOf<typeof protectedProjectJson>>> {
  const inspection = await admin.post('/v1/projects/inspections', { project: view.name }, CHANGE_TIMEOUT_MS);
  return {
    document: { ...inspection, isChanged },
    text: describeProject(inspection),
    notes: [...notes, ...notesOnProject(inspection)],
    exitCode: inspection.gaps.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
}

function describePlan({ view }: OpenProject, plan: ProtectionPlan): string {
  const { moved, places, protection } = plan;
  const pool = plan.pool ?? '';
  const rows = places
    .filter(({ place }) => place.kind !== 'no data')
    .map((one) => [
      describePlace(one.place),
      usersOf(one.place),
      one.bytes === null ? '-' : `${one.hasMore ? 'more than ' : ''}${size(one.bytes)}`,
      moved.includes(one.place.source) ? `moves to pool ${pool}, with a short stop` : planOf(view.name, one),
    ]);
  const lines = facts([
    ['snapshots', describeSnapshots(protection)],
    ['pool', describePool(plan)],
    ...factsOnPaths(plan),
    ...plan.facts,
    ...factsOnContainers(plan),
  ]);
  return `${table(['PLACE', 'USED BY', 'SIZE', 'PLAN'], rows)}\n${lines}`;
}

function describePool({ createsPool, pool, poolBlocker }: ProtectionPlan): string {
  if (poolBlocker !== null) return `the default one, where snapshots are copies: ${poolBlocker}`;
  if (pool === null || !createsPool) return pool ?? '';
  return (
    `creates pool ${pool}, for instant snapshots: an image file that takes twice the size of the data and some GiB more. ` +
    'It grows by itself, and gives unused space back. To do without it, add --pool default'
  );
}

function factsOnPaths({ places }: ProtectionPlan): ProtectionPlan['facts'] {
  const converted = places.filter(({ volume }) => volume !== null).map(({ place }) => place);
  const anonymous = converted.filter(({ key, source }) => key !== source).map(({ key }) => key);
  const abandoned = `"docker compose down" leaves ${few(anonymous)} behind, as it does today: give it a name in the Compose file`;
  return [
    [
      'mounts',
      converted.some(({ kind }) => kind === 'directory')
        ? 'each directory keeps its path, where its volume is mounted'
        : '',
    ],
    ['anonymous', anonymous.length > 0 ? abandoned : ''],
  ];
}

function factsOnContainers(plan: ProtectionPlan): ProtectionPlan['facts'] {
  const { recreated, restarted, stopped } = plan;
  const list = (names: readonly string[], why: string) => (names.length > 0 ? few(names, 20) + why : '');
  return [
    ['stops', list(stopped, `, ${describeStop(plan)}`)],
    [
      'replaces',
      list(recreated, ', because a local volume changes its driver. Files stay, and the logs are lost'),
    ],
    ['restarts', list(restarted, ', now and after each rollback: it mounts a parent directory')],
  ];
}

function describeStop({ places }: ProtectionPlan): string {
  const converted = places.filter(({ volume }) => volume !== null);
  const total = converted.reduce((sum, { bytes }) => sum + (bytes ?? 0), 0);
  const how = 'while it checks each file, and reads again those that were written during the copy';
  if (converted.some(({ hasMore }) => hasMore)) return how;
  return total < BRIEF_BYTES ? 'briefly' : `${how}: up to ${size(total)}`;
}

function planOf(project: string, { place, reason, volume }: PlannedPlace): string {
  if (volume !== null)
    return volume === place.source ? 'becomes an openebs volume' : `becomes volume ${volume}`;
  if (place.isLeftOut) return 'is left out';
  const gap = gapOf(project, place);
  if (gap) return `GAP: ${gap.what}`;
  if (!isBackedUpInPlace(place)) return STAYING[place.kind] ?? 'stays';
  const how = place.stopsForBackup ? 'each backup stops its containers' : 'is backed up in place';
  const undo = place.isSmall ? 'with undo up to 1 MiB' : 'without undo';
  return reason === null ? how : `stays ${undo}, and ${how}: ${reason}`;
}

const STAYING: Readonly<Record<string, string>> = {
  volume: 'is an openebs volume already',
  'borrowed volume': 'is not its own',
  definition: 'is kept with its files',
  'read-only': 'is only read, and is not backed up',
};

export const unprotectProject: Run<PlanOptions, JsonOf<typeof unprotectedProjectJson>> = async (
  { names: [project = ''], options },
  context,
) => {
  const open = await openProject(context, project);
  const { admin } = open;
  const plan = await admin.post('/v1/projects/export-plans', { project }, CHANGE_TIMEOUT_MS);
  if (options.dryRun) return outputOfPlan(describeExport(plan).trimEnd().split('\n'));
  printLines(context, describeExport(plan));
  await requireConsent(context, options, {
    question: `End the protection of ${project}?`,
    outcome: UNCHANGED,
  });
  const { operation } = await admin.post('/v1/projects/exports', { project }, CHANGE_TIMEOUT_MS);
  await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  const originals = await findOriginals(context.admin, open);
  return {
    document: { project, volumes: plan.conversions.map(({ volume }) => volume), originals },
    text: `${project}\n`,
    notes: [...nameOriginals(originals), ...notesOnOriginals(project, originals)],
  };
};

function describeExport({ conversions, lost = [], warnings }: RemovalPreview): string {
  const rows = conversions.map(({ path, volume }) => [
    shownNameOf(volume),
    path ? plain(path) : 'a local volume',
  ]);
  const ofVolumes =
    'The containers with these volumes stop, and those with a local volume are created again. The volumes go to the trash with their snapshots.\n';
  return [
    rows.length > 0 ? table(['VOLUME', 'ITS DATA GOES TO'], rows) + ofVolumes : '',
    ...lost.map(
      (path) =>
        `${plain(path)} stays empty and immutable, because its volume no longer exists. To begin anew there, run "chattr -i".\n`,
    ),
    ...warnings.map((text) => `Warning: ${text}.\n`),
    'The schedules of the project end. Its backups stay.\n',
  ].join('');
}
