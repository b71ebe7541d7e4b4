/** Runs `backup restore`. The command plans, asks, follows and prints, and the plugin does the work. */
import { randomUUID } from 'node:crypto';
import path from 'node:path';
import type { InputOf } from '../../../../admin/contract.js';
import { asList, asObject, asText } from '../../../../lib/json.js';
import { few, forShell, plain, splitLines } from '../../../../lib/text.js';
import type {
  PlannedRestore,
  ProjectBackup,
  RestorePlan,
  RestoreRequest,
} from '../../restore/restore-requests.js';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  type Run,
} from '../../../../cli/command.js';
import { requireConsent, reviewPlan } from '../../../../cli/consent.js';
import { explainInterrupt, followMove, followOperation } from '../../../../cli/operations.js';
import { count, lines, size, span, table } from '../../../../cli/output/table.js';
import { agreedFilesOf, type FilesPlan, planProjectFiles, withOwnWritablePaths } from './compose-files.js';
import type { Backup } from '../../format.js';
import { asShown } from '../../runs.js';
import { confirmFiles } from './consent.js';
import { type DirectoriesPlan, planDirectories, type PlannedDirectory } from './project-directories.js';
import { agreedPathsOf, type PathsPlan, planPaths } from './project-paths.js';
import { prepareDirectory, rejectOpenParent } from './directory.js';
import { pullImages } from './images.js';
import { requestFor } from '../files.js';
import { restoreFromSnapshot } from '../versions.js';
import { copyFiles, findFiles } from './project-files.js';
import { commandOf, type RestoreOptions, requestOf } from './request.js';
import { restoreAll, type RestoreOutput } from './all.js';
import { READ_TIMEOUT_MS, TRANSFER_TIMEOUT_MS } from '../time-limits.js';
import { findMountpoints } from '../../restore/project/mountpoints.js';
import type { AgreedDirectory, ProjectRestore } from '../../restore/project/request.js';
import type { restorationJson } from '../json.js';
import type { JsonOf } from '../../../../cli/json/shape.js';

/** A project whose files can be written. */
interface PlannedProject {
  /** The backup of its files. */
  readonly origin: Backup;
  readonly backup: ProjectBackup;
  readonly files: FilesPlan;
  readonly directories: DirectoriesPlan;
  readonly paths: PathsPlan;
}

export const restoreBackups: Run<RestoreOptions, JsonOf<typeof restorationJson>> = async (call, context) => {
  const request = requestOf(call);
  const { directory, paths, project, restart } = request;
  const { dryRun, snapshot } = call.options;
  if (snapshot !== undefined) return restoreFromSnapshot(context, call.options, snapshot);
  if (context.input.isTerminal && !dryRun) await allowDirectory(context, request, call.options);
  if (call.options.all)
    return restoreAll(context, request, call.options, (one, onPlan) =>
      carryOut(context, one, call.options, onPlan),
    );
  if (project === undefined || paths.length === 0) return carryOut(context, request, call.options);
  const listings = await findFiles(context, request);
  const passedOver = listings[0]?.notes ?? [];
  if (passedOver.length > 0) printLines(context, passedOver);
  if (directory !== undefined && listings.every(({ found }) => found?.type === 'file'))
    return copyFiles(context, listings, { directory, dryRun, paths });
  const ofVolume = requestFor(listings);
  const target = directory && path.join(directory, ofVolume.volume ?? '');
  return carryOut(context, { ...ofVolume, directory: target, restart }, call.options);
};

async function carryOut(
  context: CommandContext,
  request: RestoreRequest,
  options: RestoreOptions,
  onPlan?: (plan: RestorePlan) => void,
): Promise<RestoreOutput> {
  const { dryRun } = options;
  const isOfProjects = request.volume === undefined;
  const { operation: running } =
    isOfProjects && !dryRun
      ? await context.admin.post('/v1/project-restores/running', commandOf(options))
      : { operation: null };
  if (request.directory !== undefined) await rejectOpenParent(request.directory);
  // Nobody has to stop an application only to see the plan.
  const planned = dryRun && request.directory === undefined ? { ...request, restart: true } : request;
  const plan = await context.admin.post('/v1/restores/plan', planned, READ_TIMEOUT_MS);
  onPlan?.(plan);
  const restore = new Restore(context, { ...request, repository: plan.repository }, plan);
  const projects = await restore.planProjects(options);
  const warnings = projects.flatMap(({ backup }) => backup.warnings ?? []);
  if (warnings.length > 0) printLines(context, lines(warnings));
  if (dryRun) return restore.preview(projects);
  if (running !== null) return restore.followProjects(running, projects, options);
  if (plan.restores.length + projects.length > 0) printLines(context, tableOf(plan, projects));
  // Whoever answers the questions has to know which newer backups the plan passes over.
  if (context.input.isTerminal) printLines(context, restore.takeNotes());
  await confirmReplacement(context, plan, options);
  await confirmFiles(
    context,
    projects.map(({ files }) => files),
    options,
    projects.flatMap(({ directories }) => directories.directories),
    projects.flatMap(({ paths }) => paths.paths),
  );
  await confirmLostVolumes(context, plan, options);
  if (!isOfProjects) return restore.restoreVolume();
  return restore.followProjects(await restore.beginProjects(projects, options), projects, options);
}

/**
 * The host that takes a project over has often never used its repository. Another host has recorded the path,
 * so a person must read it: `--yes` does not answer this question.
 */
async function allowDirectory(
  context: CommandContext,
  { repository }: RestoreRequest,
  { all, project }: RestoreOptions,
): Promise<void> {
  if (!all && project === undefined) return;
  const { repositories } = await context.admin.get('/v1/repositories');
  const chosen = repositories.find((one) =>
    repository === undefined ? one.isDefault : one.name === repository,
  );
  if (chosen?.kind !== 'directory' || chosen.isAllowed) return;
  const { name, url } = chosen;
  context.printError(
    `${plain(`repository ${name} is the directory ${url}`)}. This host has not used it yet: from now on it reads it, and writes its backups there\n`,
  );
  await requireConsent(context, { yes: false }, { question: 'Allow that?', outcome: 'nothing was restored' });
  await context.admin.post('/v1/repositories/update', { name, url, makesDefault: false }, READ_TIMEOUT_MS);
}

async function confirmReplacement(
  context: CommandContext,
  { restores }: RestorePlan,
  options: RestoreOptions,
): Promise<void> {
  const replaced = restores.filter(({ action }) => action === 'replace').map(({ target }) => target);
  if (replaced.length === 0) return;
  await reviewPlan(context, options, `Replace the data of ${few(replaced)}?`, () => [
    'a snapshot keeps the present data',
  ]);
}

/** A removed host could still bring its volumes back, until the restore has replaced them. */
async function confirmLostVolumes(
  context: CommandContext,
  { restores }: RestorePlan,
  options: { readonly yes: boolean },
): Promise<void> {
  const lost = restores.filter(({ lostWith }) => lostWith !== undefined);
  if (lost.length === 0) return;
  for (const { lostWith = '', target } of lost)
    context.printError(
      `volume ${target} was lost with host ${lostWith}: the backup replaces it, and all newer data is given up\n`,
    );
  await requireConsent(context, options, { question: 'Go on?', outcome: 'nothing was restored' });
}

/** One run of the command, which collects what it has to tell the user. */
class Restore {
  readonly #context: CommandContext;
  readonly #request: RestoreRequest;
  readonly #plan: RestorePlan;
  readonly #restored: string[] = [];
  readonly #notes: string[];
  readonly #problems: string[];
  /** What the backups lack. Unlike a problem, no repetition mends it. */
  readonly #gaps: string[] = [];

  constructor(context: CommandContext, request: RestoreRequest, plan: RestorePlan) {
    this.#context = context;
    this.#request = request;
    this.#plan = plan;
    this.#notes = [...plan.notes];
    this.#problems = [...plan.problems];
  }

  /** Returns the notes so far, which the output then leaves out. */
  takeNotes(): string[] {
    return this.#notes.splice(0);
  }

  /**
   * Changes nothing. With `--project`, a problem with the files fails the command before any data is
   * replaced.
   */
  async planProjects(choices: RestoreOptions): Promise<PlannedProject[]> {
    const { repository, projects } = this.#plan;
    const planned: PlannedProject[] = [];
    for (const one of projects) {
      try {
        const request = { repository, backup: one };
        const read = await this.#context.admin.post('/v1/restores/project', request, READ_TIMEOUT_MS);
        const backup = await withOwnWritablePaths(read, choices);
        const files = await planProjectFiles(backup, choices);
        const directories = await planDirectories(this.#context, backup, this.#plan, choices);
        const paths = await planPaths({ context: this.#context, project: backup, plan: this.#plan, choices });
        const mounts = paths.paths.filter(({ volume }) => volume !== null);
        const swapped = directories.directories.filter(({ fillsIn }) => !fillsIn);
        const targets = [...swapped, ...mounts].map(({ target }) => target);
        const placeholders = choices.all ? [] : backup.placeholders;
        await this.#context.admin
          .post(
            '/v1/project-restores/check',
            { project: backup.name, targets, placeholders },
            READ_TIMEOUT_MS,
          )
          .catch((reason: unknown) => {
            if (!choices.dryRun || !(reason instanceof Failure)) throw reason;
            this.#notes.push(`before the restore: ${reason.message}`);
          });
        planned.push({ origin: one, backup, files, directories, paths });
      } catch (reason) {
        if (!choices.all) throw reason;
        this.#noteFailure(`the files of project ${one.name} are not restored`, reason);
      }
    }
    return planned;
  }

  preview(projects: readonly PlannedProject[]): RestoreOutput {
    const files = projects.flatMap((project) =>
      [...project.files.files, ...project.directories.directories, ...project.paths.paths].map(
        ({ target }) => target,
      ),
    );
    for (const project of projects) this.#noteGaps(project);
    const replaced = this.#plan.restores.filter(({ action }) => action === 'replace');
    if (replaced.length > 0 && !this.#request.restart)
      this.#notes.push(
        `before the restore, stop the containers that use ${few(replaced.map(({ target }) => target))}`,
      );
    const text =
      tableOf(this.#plan, projects, 'WOULD GO INTO') + lines(files.map((file) => `would write ${file}`));
    const directories = inRestoreOrder(projects).map(({ backup, target }) => ({
      backup: asShown(backup),
      target,
    }));
    return this.#output({ restores: this.#plan.restores.map(withUserFiles), directories, files }, text);
  }

  async beginProjects(projects: readonly PlannedProject[], options: RestoreOptions): Promise<string> {
    const directories = inRestoreOrder(projects);
    const paths = projects.flatMap((one) => agreedPathsOf(one.backup.name, one.paths, one.files));
    const own = projects
      .flatMap((one) => one.directories.directories.filter(({ isOwn }) => isOwn))
      .map(({ target }) => target);
    const targets = [...directories, ...paths]
      .map(({ target }) => target)
      .filter((one) => !own.includes(one));
    const onDisks = [
      ...paths.map(({ target }) => path.dirname(target)),
      ...directories.filter(({ kind }) => kind !== 'local volume').map(({ target }) => target),
      ...projects.flatMap(({ files }) => [files.directory, ...files.files.map(({ target }) => target)]),
    ];
    const agreed: ProjectRestore = {
      command: commandOf(options),
      request: { ...this.#request, repository: this.#plan.repository },
      volumes: this.#plan.restores,
      directories,
      paths,
      projects: projects.map(({ files, origin }) => ({
        backup: origin,
        directory: files.directory,
        files: agreedFilesOf(files, targets, options, own),
      })),
      writablePaths: [...new Set(projects.flatMap(({ backup }) => backup.writablePaths ?? []))],
      mountpoints: await findMountpoints(onDisks),
      agreedAt: new Date().toISOString(),
    };
    return (await this.#context.admin.post('/v1/project-restores', agreed, READ_TIMEOUT_MS)).operation;
  }

  async followProjects(
    operation: string,
    projects: readonly PlannedProject[],
    options: RestoreOptions,
  ): Promise<RestoreOutput> {
    explainInterrupt(this.#context, 'restore', operation);
    await followMove(this.#context, operation).catch((reason: unknown) => {
      // The result says what has failed, and also what has not.
      if (!(reason instanceof Failure)) throw reason;
    });
    const result = await this.#context.admin.post('/v1/project-restores/result', { operation });
    this.#restored.push(...result.restored.toSorted());
    this.#notes.push(...result.notes);
    this.#problems.push(...result.problems);
    for (const project of projects)
      if (result.projects.includes(project.backup.name)) await this.#prepareStart(project, options);
    this.#warnOfMixedData();
    return this.#output({ restored: this.#restored, projects: result.projects }, lines(this.#restored));
  }

  async restoreVolume(): Promise<RestoreOutput> {
    for (const planned of this.#plan.restores) {
      try {
        await this.#follow(planned, await this.#begin(planned));
      } catch (reason) {
        this.#noteFailure(`the restore of ${planned.target} has failed`, reason);
      }
    }
    return this.#output({ restored: this.#restored, projects: [] }, lines(this.#restored));
  }

  async #begin(planned: PlannedRestore): Promise<string> {
    if (planned.running !== undefined) return planned.running;
    if (planned.action === 'extract') await prepareDirectory(planned.target);
    const body: InputOf<'POST', '/v1/restores'> = { request: this.#request, planned, queue: randomUUID() };
    const { operation, notes } = await this.#context.admin.post('/v1/restores', body, READ_TIMEOUT_MS);
    this.#notes.push(...notes);
    return operation;
  }

  async #follow(planned: PlannedRestore, operation: string): Promise<void> {
    const { target } = planned;
    const printError = (line: string) => {
      this.#context.printError(`${target}: ${line}`);
    };
    const ended = await followOperation({ ...this.#context, printError }, operation, TRANSFER_TIMEOUT_MS);
    this.#restored.push(target);
    this.#notes.push(...ended.remarks);
  }

  #noteGaps({ backup, directories, files, paths }: PlannedProject): void {
    const gaps = [...backup.gaps, ...files.gaps, ...directories.gaps, ...paths.gaps];
    this.#gaps.push(...gaps.map((gap) => plain(`gap in project ${backup.name}: ${gap}`)));
  }

  async #prepareStart(project: PlannedProject, { filesIn }: RestoreOptions): Promise<void> {
    this.#notes.push(...(await pullImages(this.#context, project.backup.images, filesIn === undefined)));
    await this.#advise(project);
  }

  /** Warns of missing volumes: Compose would silently create them, and the application would start empty. */
  async #advise(project: PlannedProject): Promise<void> {
    const { backup, directories, files, paths } = project;
    this.#noteGaps(project);
    const { name, volumes } = backup;
    const listed = await this.#context.engine.ask('/volumes').catch(() => null);
    const present = asList(asObject(listed)['Volumes']).map((volume) => asText(asObject(volume)['Name']));
    const missing = volumes.filter((volume) => ![...present, ...this.#restored].includes(volume));
    const warning = `project ${name} has volumes that are not restored, and Compose would create them empty: ${few(missing)}`;
    this.#notes.push(
      ...backup.notes,
      ...files.notes,
      ...directories.notes,
      ...paths.notes.map((note) => plain(note)),
      ...(missing.length > 0 ? [warning] : []),
    );
    const untouched = volumes.filter(
      (volume) => present.includes(volume) && !this.#restored.includes(volume),
    );
    if (this.#request.project !== undefined && untouched.length > 0)
      this.#notes.push(`project ${name} has volumes that keep their present data: ${few(untouched)}`);
    if (directories.gaps.length + files.gaps.length + paths.gaps.length > 0)
      this.#notes.push(
        `close the gaps of project ${name} below before you start it, or it runs without that data`,
      );
    if (!backup.files.some((file) => backup.source.files.includes(file.path)))
      this.#notes.push(
        `the backup of project ${name} has no Compose file: deploy the project from your own copy`,
      );
    else if (this.#problems.length === 0)
      this.#notes.push(
        `to start project ${name}: ${[...(await this.#networkCommands(backup)), files.start].join(' && ')}`,
      );
  }

  /** Returns the commands that create the external networks that this host lacks. */
  async #networkCommands({ externalNetworks }: ProjectBackup): Promise<string[]> {
    if (externalNetworks.length === 0) return [];
    const present = asList(await this.#context.engine.ask('/networks').catch(() => [])).map(
      (one) => asObject(one)['Name'],
    );
    return externalNetworks.filter(({ name }) => !present.includes(name)).map(networkCommandOf);
  }

  /** Each volume has its own operation, so one can fail after another has changed. */
  #warnOfMixedData(): void {
    const { project } = this.#request;
    const failed = this.#plan.restores
      .map(({ target }) => target)
      .filter((one) => !this.#restored.includes(one));
    if (project === undefined || failed.length === 0 || this.#restored.length === 0) return;
    this.#problems.push(
      `do not start project ${project} yet: it has the data of the backup in ${few(this.#restored)}, but not in ${few(failed)}. ` +
        'Remove the cause, and repeat the command',
    );
  }

  #noteFailure(what: string, reason: unknown): void {
    this.#problems.push(`${what}: ${(reason as Error).message}`);
  }

  #output<Result>(document: Result, text: string): Output<Result & { readonly problems: readonly string[] }> {
    const problems = [...this.#problems, ...this.#gaps];
    return {
      document: { ...document, problems },
      text,
      notes: [...new Set(this.#notes), ...this.#problems.flatMap(splitLines), ...this.#gaps],
      exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
    };
  }
}

/**
 * A directory comes before those in it, also if they belong to another project. If projects share one, its
 * newest backup counts.
 */
function inRestoreOrder(projects: readonly PlannedProject[]): AgreedDirectory[] {
  const all = projects
    .flatMap(({ directories, origin }) =>
      directories.directories.map((one) => agreedDirectoryOf(one, origin)),
    )
    .toSorted((one, other) => Date.parse(one.backup.time) - Date.parse(other.backup.time));
  return [...new Map(all.map((one) => [one.target, one])).values()].toSorted(
    (one, other) => one.target.length - other.target.length,
  );
}

function agreedDirectoryOf(
  { backup, fillsIn, place, spared, target }: PlannedDirectory,
  project: Backup,
): AgreedDirectory {
  const kindOfPath = place.isFile ? 'file' : 'directory';
  const kind = place.kind === 'local volume' ? place.kind : kindOfPath;
  return { backup, project, kind, target, spared, ...(fillsIn && { fillsIn }) };
}

/** Several projects can need the same network, so the command also succeeds if it exists. */
function networkCommandOf({ name, spec }: ProjectBackup['externalNetworks'][number]): string {
  const driver = spec.Driver ?? 'bridge';
  const { Gateway, Subnet } = asObject(asList(spec.IPAM?.Config)[0]);
  const parent = asObject(spec['Options'])['parent'];
  // The engine has chosen the subnet of most bridges, and this host may use it for something else.
  const isChosenByEngine =
    driver === 'bridge' && /^(172\.(1[7-9]|2\d|3[01])\.0\.0\/16|192\.168\.\d+\.0\/20)$/.test(asText(Subnet));
  const options = Object.entries({
    '--driver': driver === 'bridge' ? '' : driver,
    '--subnet': isChosenByEngine ? '' : asText(Subnet),
    '--gateway': isChosenByEngine ? '' : asText(Gateway),
    '--opt': parent === undefined ? '' : `parent=${asText(parent)}`,
  }).flatMap(([option, value]) => (value === '' ? [] : `${option}=${value}`));
  const flags = [
    ...(spec['Internal'] === true ? ['--internal'] : []),
    ...(spec['Attachable'] === true ? ['--attachable'] : []),
  ];
  const create = ['docker network create', ...[...options, ...flags, '--', name].map(forShell)]
    .join(' ')
    .replace(/ -- (?!'?-)/, ' ');
  return `{ docker network inspect ${forShell(name)} >/dev/null 2>&1 || ${create}; }`;
}

function withUserFiles(planned: PlannedRestore): PlannedRestore {
  return { ...planned, backup: asShown(planned.backup) };
}

const DESTINATIONS = { create: 'new volume', replace: 'existing volume', extract: 'directory' } as const;

function tableOf({ restores }: RestorePlan, projects: readonly PlannedProject[], lastHead = 'INTO'): string {
  const rowOf = (backup: Backup, name: string, destination: string) => [
    backup.id.slice(0, 8),
    name,
    `${backup.time.slice(0, 19)}Z (${span(Math.max(0, Date.now() - Date.parse(backup.time)) / 1000)} ago)`,
    `${size(backup.sizeBytes)} in ${count(asShown(backup).fileCount, 'file')}`,
    plain(destination),
  ];
  const rows = [
    ...restores.map(({ action, backup, target }) =>
      rowOf(backup, backup.name, `${DESTINATIONS[action]} ${target}`),
    ),
    ...inRestoreOrder(projects).map(({ backup, kind, target }) =>
      rowOf(backup, backup.name, `${kind} ${target}`),
    ),
    ...projects.map(({ files, origin }) =>
      rowOf(origin, `(files of ${origin.name})`, `directory ${files.directory}`),
    ),
  ];
  return table(['BACKUP', 'VOLUME', 'TIME', 'SIZE', lastHead], rows);
}
