/** Runs `backup restore`. The plugin restores the volumes, and this command writes the files of projects. */
import { randomUUID } from 'node:crypto';
import type { InputOf } from '../../../../admin/contract.js';
import { asList, asObject, asText } from '../../../../lib/json.js';
import { few, plain } from '../../../../lib/text.js';
import type {
  PlannedRestore,
  ProjectBackup,
  RestorePlan,
  RestoreRequest,
} from '../../restore/restore-requests.js';
import { type CommandContext, exitCodes, type Output, type Run } from '../../../../cli/command.js';
import { followOperation } from '../../../../cli/operations.js';
import { count, size, span, table } from '../../../../cli/output/table.js';
import { type FileChoices, type FilesPlan, planProjectFiles, writeProjectFiles } from './compose-files.js';
import { confirmFiles } from './consent.js';
import { prepareDirectory } from './directory.js';
import { type RestoreOptions, requestOf } from './request.js';

/** The plugin has its own, shorter limits for a repository that does not answer. */
const READ_TIMEOUT_MS = 30 * 60_000;
/** A large volume over a slow line takes days. */
const RESTORE_TIMEOUT_MS = 14 * 24 * 3_600_000;

/** A project whose files can be written. */
interface PlannedProject {
  readonly backup: ProjectBackup;
  readonly files: FilesPlan;
}

export const restoreBackups: Run<RestoreOptions> = async (call, context) => {
  const request = requestOf(call);
  const plan = await context.admin.post('/v1/restores/plan', request, READ_TIMEOUT_MS);
  const restore = new Restore(context, { ...request, repository: plan.repository }, plan);
  const projects = await restore.planProjects(call.options, call.options.all);
  if (call.options.dryRun) return restore.preview(projects);
  if (plan.restores.length > 0) context.printError(tableOf(plan));
  await confirmFiles(
    context,
    projects.map(({ files }) => files),
    call.options,
  );
  return restore.carryOut(projects);
};

/** One run of the command. After a failure it goes on with the other volumes and projects. */
class Restore {
  readonly #context: CommandContext;
  readonly #request: RestoreRequest;
  readonly #plan: RestorePlan;
  readonly #queue = randomUUID();
  readonly #restored: string[] = [];
  readonly #notes: string[];
  readonly #problems: string[];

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
  async planProjects(choices: FileChoices, goesOn: boolean): Promise<PlannedProject[]> {
    const { repository, projects } = this.#plan;
    const planned: PlannedProject[] = [];
    for (const one of projects) {
      try {
        const request = { repository, backup: one };
        const backup = await this.#context.admin.post('/v1/restores/project', request, READ_TIMEOUT_MS);
        planned.push({ backup, files: await planProjectFiles(backup, choices) });
      } catch (reason) {
        if (!goesOn) throw reason;
        this.#noteFailure(`the files of project ${one.name} are not restored`, reason);
      }
    }
    return planned;
  }

  preview(projects: readonly PlannedProject[]): Output {
    const files = projects.flatMap((project) => project.files.files.map(({ target }) => target));
    const text = tableOf(this.#plan) + files.map((file) => `would write ${file}\n`).join('');
    return this.#output({ restores: this.#plan.restores, files }, text);
  }

  /**
   * Begins all operations and writes all files before it waits, so that the plugin can finish without this
   * command.
   */
  async carryOut(projects: readonly PlannedProject[]): Promise<Output> {
    let following = Promise.resolve();
    for (const planned of this.#plan.restores) {
      const operation = await this.#attempt(planned, () => this.#begin(planned));
      if (operation !== null) following = following.then(() => this.#follow(planned, operation));
    }
    const written: PlannedProject[] = [];
    for (const project of projects) if (await this.#write(project)) written.push(project);
    await following;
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
    if (ended.remark !== '') this.#notes.push(ended.remark);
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
  async #advise({ backup, files }: PlannedProject): Promise<void> {
    const { name, volumes } = backup;
    const listed = await this.#context.engine.ask('/volumes').catch(() => null);
    const present = asList(asObject(listed)['Volumes']).map((volume) => asText(asObject(volume)['Name']));
    const missing = volumes.filter((volume) => ![...present, ...this.#restored].includes(volume));
    const warning = `project ${name} has volumes that are not restored, and Compose would create them empty: ${few(missing)}`;
    this.#notes.push(...backup.notes, ...files.notes, ...(missing.length > 0 ? [warning] : []));
    const untouched = volumes.filter(
      (volume) => present.includes(volume) && !this.#restored.includes(volume),
    );
    if (this.#request.project !== undefined && untouched.length > 0)
      this.#notes.push(`project ${name} has volumes that keep their present data: ${few(untouched)}`);
    if (!backup.files.some(({ path }) => backup.source.files.includes(path)))
      this.#notes.push(
        `the backup of project ${name} has no Compose file: deploy the project from your own copy`,
      );
    else if (this.#problems.length === 0) this.#notes.push(`to start project ${name}: ${files.start}`);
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

  async #attempt<Result>({ target }: PlannedRestore, work: () => Promise<Result>): Promise<Result | null> {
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
    const problems = this.#problems;
    return {
      document: { ...document, problems },
      text,
      // Notes contain text from the backup, so line breaks and control characters are removed.
      notes: [...new Set(this.#notes.map(plain)), ...problems],
      exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
    };
  }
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
