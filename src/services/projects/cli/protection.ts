/**
 * The commands `project protect` and `project unprotect`. Both continue in the plugin if they are
 * interrupted.
 */
import path from 'node:path';
import type { InputOf } from '../../../admin/contract.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  type Run,
} from '../../../cli/command.js';
import { requireConsent } from '../../../cli/consent.js';
import { followMove, followOperation } from '../../../cli/operations.js';
import { facts, size, table } from '../../../cli/output/table.js';
import { parseOptArguments } from '../../../cli/volume-options.js';
import { few, forShell, plain } from '../../../lib/text.js';
import { readModel, findErrorWith, toComposeProject } from './configuration.js';
import { describeProject, notesOnProject, usersOf } from './inspect.js';
import { type OpenProject, openProject } from './open-project.js';
import { CHANGE_TIMEOUT_MS, OPERATION_TIMEOUT_MS } from './snapshots.js';
import { describePlace, gapOf, isBackedUpInPlace } from '../places/place.js';
import { UNASKED_HOLD_MS, type YesOption } from '../../snapshots/cli/cost.js';
import type { ExportPlan } from '../../imports/export.js';
import type { PlannedPlace, ProtectionPlan } from '../protection/protections.js';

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
  await rejectUnfitOverride(open, plan);
  const text =
    plan.running === null
      ? describePlan(open, plan, pool)
      : `operation ${plan.running} converts the project\n`;
  if (options.dryRun) return { document: plan, text };
  let operation = plan.running;
  if (plan.isNew) {
    printLines(context, text);
    await requireConsent(context, options, { question: `Protect ${project}?`, outcome: UNCHANGED });
    const agreed = plan.places.filter(({ volume }) => volume !== null).map(({ place }) => place.key);
    ({ operation } = await admin.post('/v1/projects/protections', { ...request, agreed }, CHANGE_TIMEOUT_MS));
  }
  const notes = operation === null ? [] : await followConversion(context, operation);
  for (const volume of plan.moved) await moveVolume(context, volume, pool);
  if (plan.running !== null && pool !== undefined)
    notes.push(
      `an earlier command had begun this: repeat this one to move its other volumes to pool ${pool}`,
    );
  if (plan.isNew || plan.running !== null) notes.push(...(await takeFirstSnapshot(context, open)));
  else notes.push(`project ${project} is protected already, and has nothing new`);
  return report(open, notes);
};

async function followConversion(context: CommandContext, operation: string): Promise<string[]> {
  const { remarks } = await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  return [...remarks, 'when everything works, remove the originals to free their space'];
}

/** If this command is interrupted, its repetition moves the rest. */
async function moveVolume(context: CommandContext, volume: string, pool: string | undefined): Promise<void> {
  context.printError(`moving volume ${volume} to pool ${pool ?? ''}\n`);
  const { id } = await context.admin.post('/v1/moves', { volume, pool, restart: true }, CHANGE_TIMEOUT_MS);
  if (id !== null) await followMove(context, id);
}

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

/** So that the next update can be undone at once. */
async function takeFirstSnapshot(
  context: CommandContext,
  { admin, view: { name: project } }: OpenProject,
): Promise<string[]> {
  const { places } = await admin.post('/v1/projects/inspections', { project }, CHANGE_TIMEOUT_MS);
  if (!places.some(({ kind }) => kind === 'volume')) return [];
  const byHand = `before each update, run "docker openebs snapshot create -p ${project}"`;
  const cost = await admin.get('/v1/projects/:name/cost', { name: project });
  if (cost.holdMs > UNASKED_HOLD_MS)
    return [`no snapshot was taken, because writers would wait for its copy: ${byHand}`];
  try {
    const request = { project, maxHoldMs: UNASKED_HOLD_MS };
    const { operation, snapshot } = await admin.post('/v1/projects/snapshots', request, CHANGE_TIMEOUT_MS);
    await followOperation(context, operation, OPERATION_TIMEOUT_MS);
    return [
      `took snapshot ${snapshot.name}; to undo the next update: docker openebs snapshot rollback -p ${project}`,
    ];
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    return [`no snapshot was taken: ${reason.message}`];
  }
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
  return reason === null ? how : `stays without undo, and ${how}: ${reason}`;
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

function describeExport({ conversions, override }: Pick<ExportPlan, 'conversions' | 'override'>): string {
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
