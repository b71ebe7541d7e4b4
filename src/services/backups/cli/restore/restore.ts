/** Runs `backup restore`. The plugin restores the volumes, and this command writes the files of projects. */
import { randomUUID } from 'node:crypto';
import type { InputOf } from '../../../../admin/contract.js';
import { asList, asObject, asText } from '../../../../lib/json.js';
import { isWithin } from '../../../../lib/paths.js';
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
  type Output,
  printLines,
  type Run,
} from '../../../../cli/command.js';
import { requireConsent } from '../../../../cli/consent.js';
import { followOperation } from '../../../../cli/operations.js';
import { count, lines, size, span, table } from '../../../../cli/output/table.js';
import {
  type FileChoices,
  type FilesPlan,
  planProjectFiles,
  withOwnWritablePaths,
  writeGuardLinks,
  writeProjectFiles,
} from './compose-files.js';
import type { Backup } from '../../format.js';
import { confirmFiles } from './consent.js';
import {
  type DirectoriesPlan,
  type DirectoryChoices,
  type Download,
  planDirectories,
  type PlannedDirectory,
  restoreDirectory,
} from './project-directories.js';
import { prepareDirectory } from './directory.js';
import { type RestoreOptions, requestOf } from './request.js';

/** The plugin has its own, shorter limits for a repository that does not answer. */
const READ_TIMEOUT_MS = 30 * 60_000;
/** A large volume over a slow line takes days. */
const RESTORE_TIMEOUT_MS = 14 * 24 * 3_600_000;

/** A project whose files can be written. */
interface PlannedProject {
  /** The backup of its files. */
  readonly origin: Backup;
  readonly backup: ProjectBackup;
  readonly files: FilesPlan;
  readonly directories: DirectoriesPlan;
}

export const restoreBackups: Run<RestoreOptions> = async (call, context) => {
  const request = requestOf(call);
  const { dryRun } = call.options;
  if (context.input.isTerminal && !dryRun) await allowDirectory(context, request, call.options);
  const plan = await context.admin.post('/v1/restores/plan', request, READ_TIMEOUT_MS);
  const restore = new Restore(context, { ...request, repository: plan.repository }, plan);
  const projects = await restore.planProjects(call.options);
  if (dryRun) return restore.preview(projects);
  if (plan.restores.length > 0) printLines(context, tableOf(plan));
  await confirmFiles(
    context,
    projects.map(({ files }) => files),
    call.options,
    projects.flatMap(({ directories }) => directories.directories),
  );
  await confirmLostVolumes(context, plan, call.options);
  return restore.carryOut(projects, call.options);
};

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

/** One run of the command. After a failure it goes on with the other volumes and projects. */
class Restore {
  readonly #context: CommandContext;
  readonly #request: RestoreRequest;
  readonly #plan: RestorePlan;
  readonly #queue = randomUUID();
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

  /**
   * Changes nothing. With `--project`, a problem with the files fails the command before any data is
   * replaced.
   */
  async planProjects(choices: DirectoryChoices): Promise<PlannedProject[]> {
    const { repository, projects } = this.#plan;
    const planned: PlannedProject[] = [];
    for (const one of projects) {
      try {
        const request = { repository, backup: one };
        const read = await this.#context.admin.post('/v1/restores/project', request, READ_TIMEOUT_MS);
        const backup = await withOwnWritablePaths(read, choices);
        const files = await planProjectFiles(backup, choices);
        const directories = await planDirectories(this.#context, backup, this.#plan.directories, choices);
        planned.push({ origin: one, backup, files, directories });
      } catch (reason) {
        if (!choices.all) throw reason;
        this.#noteFailure(`the files of project ${one.name} are not restored`, reason);
      }
    }
    return planned;
  }

  preview(projects: readonly PlannedProject[]): Output {
    const files = projects.flatMap((project) =>
      [...project.files.files, ...project.directories.directories].map(({ target }) => target),
    );
    for (const project of projects) this.#noteGaps(project);
    const text = tableOf(this.#plan) + lines(files.map((file) => `would write ${file}`));
    return this.#output({ restores: this.#plan.restores, files }, text);
  }

  /**
   * Begins the operations for all volumes and writes the files before it waits, so that the plugin can finish
   * without this command. Only directories need the command until their end.
   */
  async carryOut(projects: readonly PlannedProject[], choices: FileChoices): Promise<Output> {
    let following = Promise.resolve();
    for (const planned of this.#plan.restores) {
      const operation = await this.#attempt(planned, () => this.#begin(planned));
      if (operation !== null) following = following.then(() => this.#follow(planned, operation));
    }
    const written: PlannedProject[] = [];
    const directories = inRestoreOrder(projects);
    const hasFilesInDirectory = ({ files: { files } }: PlannedProject) =>
      files.some((file) => directories.some(({ planned }) => isWithin(file.target, planned.target)));
    for (const project of projects.filter((one) => !hasFilesInDirectory(one)))
      if (await this.#write(project)) written.push(project);
    await following;
    await this.#restoreDirectories(directories);
    for (const project of projects.filter(hasFilesInDirectory)) {
      // The directory has brought most of them. It may also have brought a link, which leads elsewhere.
      const now = await planProjectFiles(project.backup, { ...choices, files: choices.files ?? 'keep' });
      const agreed = project.files.files.map(({ target }) => target);
      const isAgreed = ({ target }: (typeof now.files)[number]) =>
        agreed.includes(target) || directories.some(({ planned }) => isWithin(target, planned.target));
      if (!now.files.every(isAgreed))
        this.#problems.push(
          `the files of project ${project.backup.name} are not restored, because a restored link leads elsewhere: repeat the command to see where`,
        );
      else if (await this.#write({ ...project, files: now })) written.push(project);
    }
    for (const project of written) await this.#advise(project);
    this.#warnOfMixedData();
    const text = this.#restored.map((name) => `${name}\n`).join('');
    return this.#output(
      { restored: this.#restored, projects: written.map(({ backup }) => backup.name) },
      text,
    );
  }

  async #begin(planned: PlannedRestore): Promise<string> {
    if (planned.running !== undefined) return planned.running;
    if (planned.action === 'extract') await prepareDirectory(planned.target);
    const body: InputOf<'POST', '/v1/restores'> = { request: this.#request, planned, queue: this.#queue };
    const { operation, notes } = await this.#context.admin.post('/v1/restores', body, READ_TIMEOUT_MS);
    this.#notes.push(...notes);
    return operation;
  }

  async #follow(planned: PlannedRestore, operation: string): Promise<void> {
    const { target } = planned;
    const printError = (line: string) => {
      this.#context.printError(`${target}: ${line}`);
    };
    const ended = await this.#attempt(planned, () =>
      followOperation({ ...this.#context, printError }, operation, RESTORE_TIMEOUT_MS),
    );
    if (ended === null) return;
    this.#restored.push(target);
    this.#notes.push(...ended.remarks);
  }

  async #restoreDirectories(directories: readonly DirectoryOfProject[]): Promise<void> {
    const { admin } = this.#context;
    const { repository } = this.#plan;
    const download: Download = async (backup, target) => {
      const body = {
        request: this.#request,
        planned: { backup, target, action: 'extract' },
        queue: this.#queue,
      } as const;
      const { operation } = await admin.post('/v1/restores', body, READ_TIMEOUT_MS);
      const printError = (line: string) => {
        this.#context.printError(`${backup.name}: ${line}`);
      };
      await followOperation({ ...this.#context, printError }, operation, RESTORE_TIMEOUT_MS);
    };
    for (const { origin, planned } of directories) {
      const { place, target } = planned;
      await this.#attempt(planned, async () => {
        const volume = place.kind === 'local volume' ? { repository, backup: origin, name: target } : null;
        const path = volume
          ? (await admin.post('/v1/restores/local-volume', volume, READ_TIMEOUT_MS)).directory
          : target;
        this.#context.printError(`${await restoreDirectory(planned, path, download)}\n`);
        this.#restored.push(target);
      });
    }
  }

  #noteGaps({ backup, directories, files }: PlannedProject): void {
    const gaps = [...backup.gaps, ...files.gaps, ...directories.gaps];
    this.#gaps.push(...gaps.map((gap) => plain(`gap in project ${backup.name}: ${gap}`)));
  }

  async #write({ backup, files }: PlannedProject): Promise<boolean> {
    try {
      await writeProjectFiles(files, (line) => {
        this.#context.printError(`${line}\n`);
      });
      return true;
    } catch (reason) {
      this.#noteFailure(`the files of project ${backup.name} are not restored`, reason);
      return false;
    }
  }

  /** Warns of missing volumes: Compose would silently create them, and the application would start empty. */
  async #advise(project: PlannedProject): Promise<void> {
    const { backup, directories, files, origin } = project;
    this.#noteGaps(project);
    await this.#attempt({ target: `the links of ${backup.name}` }, () => writeGuardLinks(backup, files));
    const adoption = { repository: this.#plan.repository, backup: origin, directory: files.directory };
    if (backup.places.length > 0)
      await this.#attempt({ target: `the schedules of ${backup.name}` }, () =>
        this.#context.admin.post('/v1/restores/protection', adoption, READ_TIMEOUT_MS),
      );
    const { name, volumes } = backup;
    const listed = await this.#context.engine.ask('/volumes').catch(() => null);
    const present = asList(asObject(listed)['Volumes']).map((volume) => asText(asObject(volume)['Name']));
    const missing = volumes.filter((volume) => ![...present, ...this.#restored].includes(volume));
    const warning = `project ${name} has volumes that are not restored, and Compose would create them empty: ${few(missing)}`;
    this.#notes.push(
      ...backup.notes,
      ...files.notes,
      ...directories.notes,
      ...(missing.length > 0 ? [warning] : []),
    );
    const untouched = volumes.filter(
      (volume) => present.includes(volume) && !this.#restored.includes(volume),
    );
    if (this.#request.project !== undefined && untouched.length > 0)
      this.#notes.push(`project ${name} has volumes that keep their present data: ${few(untouched)}`);
    if (directories.gaps.length + files.gaps.length > 0)
      this.#notes.push(
        `close the gaps of project ${name} below before you start it, or it runs without that data`,
      );
    if (!backup.files.some(({ path }) => backup.source.files.includes(path)))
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

  async #attempt<Result>(
    { target }: Pick<PlannedRestore, 'target'>,
    work: () => Promise<Result>,
  ): Promise<Result | null> {
    try {
      return await work();
    } catch (reason) {
      this.#noteFailure(`the restore of ${target} has failed`, reason);
      return null;
    }
  }

  #noteFailure(what: string, reason: unknown): void {
    this.#problems.push(`${what}: ${(reason as Error).message}`);
  }

  #output(document: object, text: string): Output {
    const problems = [...this.#problems, ...this.#gaps];
    return {
      document: { ...document, problems },
      text,
      notes: [...new Set(this.#notes), ...this.#problems.flatMap(splitLines), ...this.#gaps],
      exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
    };
  }
}

interface DirectoryOfProject {
  readonly origin: Backup;
  readonly planned: PlannedDirectory;
}

/**
 * A directory comes before those in it, also if they belong to another project. If projects share one, its
 * newest backup counts.
 */
function inRestoreOrder(projects: readonly PlannedProject[]): DirectoryOfProject[] {
  const all = projects
    .flatMap(({ directories, origin }) => directories.directories.map((planned) => ({ origin, planned })))
    .toSorted((one, other) => Date.parse(one.planned.backup.time) - Date.parse(other.planned.backup.time));
  return [...new Map(all.map((one) => [one.planned.target, one])).values()].toSorted(
    (one, other) => one.planned.target.length - other.planned.target.length,
  );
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

const DESTINATIONS = { create: 'new volume', replace: 'existing volume', extract: 'directory' } as const;

function tableOf({ restores }: RestorePlan): string {
  const rows = restores.map(({ action, backup, target }) => [
    backup.id.slice(0, 8),
    backup.name,
    `${backup.time.slice(0, 19)}Z (${span(Math.max(0, Date.now() - Date.parse(backup.time)) / 1000)} ago)`,
    `${size(backup.sizeBytes)} in ${count(backup.fileCount, 'file')}`,
    `${DESTINATIONS[action]} ${target}`,
  ]);
  return table(['BACKUP', 'VOLUME', 'TIME', 'SIZE', 'INTO'], rows);
}
