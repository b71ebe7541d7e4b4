/** The commands `project protect` and `project unprotect`. Each asks, follows one operation, and prints. */
import path from 'node:path';
import type { InputOf } from '../../../admin/contract.js';
import { exitCodes, Failure, type Output, printLines, type Run } from '../../../cli/command.js';
import { requireConsent, type YesOption } from '../../../cli/consent.js';
import { followMove, followOperation } from '../../../cli/operations.js';
import { facts, size, table } from '../../../cli/output/table.js';
import { parseOptArguments } from '../../../cli/volume-options.js';
import { few, forShell, plain } from '../../../lib/text.js';
import type { ExportPlan } from '../../imports/front.js';
import type { PlannedPlace, ProtectionPlan } from '../protection/planner.js';
import { readModel, findErrorWith, toComposeProject } from './deployment.js';
import { describeProject, notesOnProject, usersOf } from './inspect.js';
import { type OpenProject, openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS, OPERATION_TIMEOUT_MS } from './snapshots.js';
import { describePlace, gapOf, isBackedUpInPlace } from '../places/place.js';

interface ProtectOptions extends YesOption {
  readonly pool: string | undefined;
  readonly keep: readonly string[];
  readonly convert: readonly string[];
  readonly exclude: readonly string[];
  readonly extraFile: boolean;
  readonly opt: readonly string[];
  readonly dryRun: boolean;
}

const UNCHANGED = 'nothing was changed';

export const protectProject: Run<ProtectOptions> = async ({ names: [project = ''], options }, context) => {
  const open = await openProject(context, project);
  const { admin } = open;
  const { keep, convert, exclude, pool } = options;
  const request: InputOf<'POST', '/v1/projects/protection-plans'> = {
    project,
    keep,
    convert,
    exclude,
    options: parseOptArguments(options.opt),
    hasExtraFile: options.extraFile,
    pool,
  };
  const plan = await admin.post('/v1/projects/protection-plans', request, CHANGE_TIMEOUT_MS);
  if ('running' in plan) {
    if (options.dryRun) return { document: plan, text: `operation ${plan.running} protects the project\n` };
    const { remarks } = await followMove(context, plan.running);
    return report(open, [
      ...remarks,
      'an earlier command had begun this: if this one has other options, repeat it',
    ]);
  }
  await rejectUnfitOverride(open, plan);
  const text = describePlan(open, plan, pool);
  if (options.dryRun) return { document: plan, text };
  const nothingNew = [`project ${project} is protected already, and has nothing new`];
  if (!plan.isNew) return report(open, nothingNew);
  printLines(context, text);
  await requireConsent(context, options, { question: `Protect ${project}?`, outcome: UNCHANGED });
  const agreed = plan.places.filter(({ volume }) => volume !== null).map(({ place }) => place.key);
  const { operation } = await admin.post(
    '/v1/projects/protections',
    { ...request, agreed },
    CHANGE_TIMEOUT_MS,
  );
  return report(open, operation === null ? nothingNew : (await followMove(context, operation)).remarks);
};

async function report({ admin, view }: OpenProject, notes: readonly string[]): Promise<Output> {
  const inspection = await admin.post('/v1/projects/inspections', { project: view.name }, CHANGE_TIMEOUT_MS);
  return {
    document: inspection,
    text: describeProject(inspection),
    notes: [...notes, ...notesOnProject(inspection)],
    exitCode: inspection.gaps.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
}

/**
 * Compose is the authority on its format. If it cannot read the project without the file either, it proves
 * nothing.
 */
async function rejectUnfitOverride(open: OpenProject, { override }: ProtectionPlan): Promise<void> {
  if (override === null || !open.isHomeHere) return;
  const { source, ...rest } = toComposeProject(open);
  const project = {
    ...rest,
    source: { ...source, files: source.files.filter((file) => file !== override.path) },
  };
  const error = await findErrorWith(project, override.text);
  if (error === null || !('services' in (await readModel(project)))) return;
  throw new Failure(exitCodes.failed, [
    `${UNCHANGED}, because Compose rejects the project with this ${override.path}:`,
    ...override.text.trimEnd().split('\n'),
    `It says: ${error}`,
    'Upgrade Compose, or name the places that stay as they are with --keep',
  ]);
}

function describePlan({ view }: OpenProject, plan: ProtectionPlan, pool = ''): string {
  const { moved, override, places, protection, recreated } = plan;
  const rows = places
    .filter(({ place }) => place.kind !== 'no data')
    .map((one) => [
      describePlace(one.place),
      usersOf(one.place),
      one.bytes === null ? '-' : size(one.bytes),
      moved.includes(one.place.source) ? `moves to pool ${pool}, with a short stop` : planOf(view.name, one),
    ]);
  const schedule = protection.options['snapshots'] ?? 'none';
  const files = [...view.source.files.filter((file) => file !== override?.path), override?.path ?? ''];
  const start = files
    .map((file) => `--file ${forShell(path.relative(view.source.directory, file))}`)
    .join(' ');
  const lines = facts(
    [
      [
        'snapshots',
        schedule === 'none'
          ? `no schedule: run "docker openebs snapshot create -p ${view.name}" before each update`
          : schedule,
      ],
      ['pool', pool],
      [
        'directories',
        places.some(({ place, volume }) => volume !== null && place.kind === 'directory')
          ? 'those that become volumes are then open only to containers, as with "docker compose cp"'
          : '',
      ],
      ...plan.facts,
      [
        'stops',
        recreated.length > 0
          ? `${few(recreated, 20)}, briefly. They lose their logs, and files outside of mounts`
          : '',
      ],
      [
        'writes',
        override &&
          (override.isReadByItself
            ? `${override.path}. If you use --file, name it too`
            : `${override.path}. From now on, use: docker compose ${start}`),
      ],
    ].map(([name, value]) => [name ?? '', value ?? ''] as const),
  );
  return `${table(['PLACE', 'USED BY', 'SIZE', 'PLAN'], rows)}\n${lines}`;
}

function planOf(project: string, { place, reason, volume }: PlannedPlace): string {
  if (volume !== null)
    return volume === place.source ? 'becomes an openebs volume' : `becomes volume ${volume}`;
  if (place.isLeftOut) return 'is left out';
  if (place.kind === 'volume' && place.reason !== undefined)
    return `is no longer mounted there: ${place.reason}`;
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

export const unprotectProject: Run<YesOption> = async ({ names: [project = ''], options }, context) => {
  const { admin } = await openProject(context, project);
  const plan = await admin.post('/v1/projects/export-plans', { project }, CHANGE_TIMEOUT_MS);
  printLines(context, describeExport(plan));
  await requireConsent(context, options, {
    question: `End the protection of ${project}?`,
    outcome: UNCHANGED,
  });
  const { operation } = await admin.post('/v1/projects/exports', { project }, CHANGE_TIMEOUT_MS);
  await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  return {
    document: { project, volumes: plan.conversions.map(({ volume }) => volume) },
    text: `${project}\n`,
  };
};

function describeExport({ conversions, override }: ExportPlan): string {
  const rows = conversions.map(({ from, source, volume }) => [
    volume,
    { directory: source, 'local volume': 'a local volume', 'anonymous volume': 'an anonymous volume' }[from],
  ]);
  const ofVolumes =
    'The containers with these volumes stop, and are created again. The volumes go to the trash with their snapshots.\n';
  return [
    rows.length > 0 ? table(['VOLUME', 'ITS DATA GOES TO'], rows) + ofVolumes : '',
    override === undefined ? '' : `${plain(override)} is deleted.\n`,
    'The schedules of the project end. Its backups stay.\n',
  ].join('');
}
