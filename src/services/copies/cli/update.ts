/**
 * The command `project update`. It is a chain in the command, because only that can call Compose.
 *
 * INVARIANTS
 * - The project gets only the files and the images that the trial has had, and only after a snapshot.
 * - Until then, the project stays as it is. Only the pull changes names of images, and it is undone.
 * - Data goes back only on a person's word.
 */
import { isDeepStrictEqual } from 'node:util';
import {
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  printProgress,
  type Run,
} from '../../../cli/command.js';
import { type PlanOptions, requireConsent } from '../../../cli/consent.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { table } from '../../../cli/output/table.js';
import { few } from '../../../lib/text.js';
import { type ComposeProject, toComposeProject } from '../../projects/cli/front.js';
import { bringUp } from './bring-up.js';
import { confirmCost, openHere } from './clone.js';
import { howToUse } from './describe.js';
import { requireCompose } from './docker.js';
import { checkMounts, confirmNetwork, requireShellVariables } from './guards.js';
import type { updatedProjectJson } from './json.js';
import { type Lease, withLease } from './lease.js';
import {
  type Change,
  expectationsOf,
  findChanges,
  type NextVersion,
  pullAndBuild,
  pullOf,
  readNextVersion,
  readVersions,
  SLOW_MS,
  takeBackPull,
} from './next-version.js';
import { printVerdict, runTrial, type Trial, type TrialOptions } from './trial.js';
import { chooseWayBack, offerRollback, takeSnapshot } from './way-back.js';

export interface UpdateOptions extends PlanOptions, TrialOptions {
  readonly noPull: boolean;
}

type Report = JsonOf<typeof updatedProjectJson>;

const NO_NETWORK =
  'A copy has no network. If a service needs one to start, leave it untried with --without SERVICE';

export const updateProject: Run<UpdateOptions, Report> = async ({ names: [name = ''], options }, context) => {
  const project = await findProject(context, name);
  return withLease(context, name, (lease) => new Update(context, lease, project, options).run());
};

async function findProject(context: CommandContext, name: string): Promise<ComposeProject> {
  const open = await openHere(context, name);
  const { containers, source } = open.view;
  if (containers.length === 0)
    throw new Failure(
      exitCodes.failed,
      `this host has no containers of a Compose project ${name}: start it with "docker compose up -d"`,
    );
  if (!open.isHomeHere || source.files.length === 0)
    throw new Failure(
      exitCodes.failed,
      `this host does not have the Compose files of project ${name}: run "docker compose up -d" once in its directory here`,
    );
  return toComposeProject(open, context);
}

class Update {
  readonly #context: CommandContext;
  readonly #lease: Lease;
  readonly #project: ComposeProject;
  readonly #options: UpdateOptions;
  #changes: readonly Change[] = [];
  #trial: Trial | undefined;
  /** The real project may have new containers. */
  #isApplied = false;

  constructor(context: CommandContext, lease: Lease, project: ComposeProject, options: UpdateOptions) {
    this.#context = context;
    this.#lease = lease;
    this.#project = project;
    this.#options = options;
  }

  async run(): Promise<Output<Report>> {
    try {
      return await this.#run();
    } catch (reason) {
      if (this.#lease.signal.aborted) throw new Failure(exitCodes.failed, 'the update was interrupted');
      // The message can quote a file or a program, so it stays on this host.
      if (reason instanceof Failure)
        await this.#notify(
          false,
          `has stopped with an error, ${this.#isApplied ? 'after it had begun' : `and the project ${this.#unchanged()}`}`,
        );
      throw reason;
    }
  }

  async #run(): Promise<Output<Report>> {
    const [context, project, options] = [this.#context, this.#project, this.#options];
    const { name } = project;
    const present = await context.admin.post('/v1/updates/present', { project: name }, SLOW_MS);
    requireShellVariables(context, name, present);
    const next = await this.#fetch();
    this.#changes = await findChanges(project, next, present);
    if (this.#changes.length === 0) return this.#output('up to date', `project ${name} is up to date`);
    printLines(
      context,
      table(
        ['SERVICE', 'CHANGE'],
        this.#changes.map(({ service, what }) => [service, what]),
      ),
    );
    const warnings = await checkMounts(context, name, next, options);
    const unchanged = `project ${name} ${this.#unchanged()}`;
    const consent = { question: `Update ${name}?`, outcome: unchanged };
    // A script learns before the trial that it lacks --yes.
    if (!options.dryRun && !context.input.isTerminal) await requireConsent(context, options, consent);

    await confirmNetwork(context, name, options);
    const maxHoldMs = await confirmCost(context, name, options);
    const trial = await runTrial(context, this.#lease, { ...options, project: name, next, maxHoldMs });
    this.#trial = trial;
    const isTried = trial.copy.services.length > 0;
    printVerdict(context, trial, options);
    printLines(context, warnings);
    if (trial.failures.length > 0) {
      await this.#notify(
        false,
        `has failed on a copy, so the project ${this.#unchanged()}: ${trial.failures.join('; ')}`,
      );
      const notes = [
        ...trial.failures,
        ...(options.allowNetwork || !isTried ? [] : [NO_NETWORK]),
        ...(trial.isKept || !isTried ? [] : ['To look into the copy, add --keep']),
      ];
      return this.#output('trial failed', `the trial has failed, and ${unchanged}`, {
        failures: trial.failures,
        notes,
      });
    }
    const verdict = isTried
      ? `the trial has passed${this.#exceptions()}`
      : 'no service can run in a copy, so nothing was tried';
    if (options.dryRun)
      return this.#output(isTried ? 'trial passed' : 'not tried', `${verdict}; ${unchanged}`);
    printLines(context, [verdict]);
    await requireConsent(context, options, consent);
    return this.#apply(next);
  }

  async #fetch(): Promise<NextVersion> {
    const [context, lease, project] = [this.#context, this.#lease, this.#project];
    await requireCompose(lease);
    const before = await readNextVersion(context, project, lease);
    const pull = pullOf(project.name, before, this.#options.noPull);
    lease.atEnd(async () => {
      if (!this.#isApplied) await takeBackPull(context, lease.id, pull, Object.keys(before.images));
    });
    if (this.#options.noPull) return before;
    await context.admin.post('/v1/updates/begin-pull', { id: lease.id, pull }, SLOW_MS);
    await pullAndBuild(context, project, before, lease);
    return { ...before, ...(await readVersions(context, project, before.services)) };
  }

  async #apply(tried: NextVersion): Promise<Output<Report>> {
    const [context, lease, project, options] = [this.#context, this.#lease, this.#project, this.#options];
    const { name } = project;
    const taken = await takeSnapshot(context, name, options);
    const { images, model } = await readNextVersion(context, project, lease);
    if (!isDeepStrictEqual([images, model], [tried.images, tried.model]))
      throw new Failure(
        exitCodes.failed,
        `the files or the images of project ${name} have changed since the trial, so it was not updated: repeat the command`,
      );
    lease.signal.throwIfAborted();
    await context.admin.post('/v1/updates/keep-pull', { id: lease.id, pull: pullOf(name, tried, false) });

    printProgress(context, `updating project ${name}`);
    this.#isApplied = true;
    const expected = expectationsOf(tried);
    const args = ['--no-build', '--pull=never', '--', ...Object.keys(expected)];
    const { details, failures } = await bringUp(context, project, {
      args,
      expected,
      signal: lease.signal,
      timeoutMs: options.timeout,
    });
    const snapshot = await chooseWayBack(context, name, taken);
    const rollback = `docker openebs snapshot rollback -p ${name} --at ${snapshot}`;
    if (failures.length === 0) {
      await this.#notify(
        true,
        `has succeeded: ${few(
          this.#changes.map(({ service }) => service),
          20,
        )}${this.#exceptions()}`,
      );
      return this.#output('updated', `updated project ${name}`, {
        snapshot,
        notes: [`to undo it: ${rollback}`],
      });
    }
    await this.#notify(
      false,
      `has FAILED on the real project: ${failures.join('; ')}. To undo it: ${rollback}`,
    );
    printLines(context, [...details, ...failures]);
    const isRolledBack =
      !options.yes && context.input.isTerminal && (await offerRollback(context, name, snapshot));
    return this.#output('update failed', `the update of project ${name} has failed`, {
      snapshot,
      failures,
      notes: isRolledBack ? [] : [`to undo it: ${rollback}`],
    });
  }

  /** A copy with a network may have changed what the project keeps elsewhere. */
  #unchanged(): string {
    return this.#options.allowNetwork ? 'was not updated' : 'is unchanged';
  }

  /** Completes a verdict. */
  #exceptions(): string {
    const names = this.#trial?.copy.leftOut.map(({ service }) => service) ?? [];
    return names.length > 0 ? `, but ${few(names, 20)} ${names.length > 1 ? 'were' : 'was'} not tried` : '';
  }

  /** A person at a terminal reads the result, so others need to know only if the real project has changed. */
  async #notify(isSuccess: boolean, predicate: string): Promise<void> {
    const { admin, input } = this.#context;
    const { name: project } = this.#project;
    if (!this.#isApplied && input.isTerminal) return;
    const text = `The update of project ${project} ${predicate}.`;
    await admin.post('/v1/updates/notices', { project, isSuccess, text }, 60_000).catch((reason: unknown) => {
      this.#context.printError(`cannot send a notification: ${(reason as Error).message}\n`);
    });
  }

  #dryRunNote(): string | undefined {
    if (this.#trial?.isKept) return `only copy ${this.#trial.copy.name} was made`;
    return this.#trial && this.#options.allowNetwork ? 'only the copy has run, with a network' : undefined;
  }

  #output(
    result: Report['result'],
    text: string,
    { failures = [], notes = [], snapshot }: Ending = {},
  ): Output<Report> {
    const { copy, isKept } = this.#trial ?? {};
    const kept = isKept ? copy : undefined;
    return {
      document: {
        project: this.#project.name,
        result,
        changes: this.#changes,
        notTried: copy?.leftOut ?? [],
        failures,
        snapshot,
        copy: kept?.name,
      },
      text: `${text}\n`,
      notes: [...notes, ...(kept ? howToUse(kept) : [])],
      dryRunNote: this.#dryRunNote(),
      exitCode: failures.length > 0 ? exitCodes.failed : exitCodes.ok,
    };
  }
}

interface Ending {
  readonly failures?: readonly string[];
  readonly notes?: readonly string[];
  readonly snapshot?: string;
}
