/** The command `project clone`. */
import path from 'node:path';
import {
  type Call,
  type CommandContext,
  type Output,
  exitCodes,
  Failure,
  printLines,
  printProgress,
  type Run,
} from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions } from '../../../cli/consent.js';
import { notFound } from '../../../cli/inspect.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { facts } from '../../../cli/output/table.js';
import { findPoint, type Point } from '../../../cli/point-in-time.js';
import { few, splitLines } from '../../../lib/text.js';
import { type OpenProject, openProject, SEARCH_TIMEOUT_MS } from '../../projects/cli/front.js';
import { confirmSnapshotCost } from '../../snapshots/cli/front.js';
import type { NewCopy } from '../copies.js';
import type { CopyRequest } from '../request.js';
import { factsOnLimits, factsOnPorts, howToUse, OPEN_NETWORK } from './describe.js';
import { compose, composeOf, indented, requireCompose } from './docker.js';
import { confirmNetwork } from './guards.js';
import type { clonedProjectJson } from './json.js';
import { withLease } from './lease.js';

export interface CloneOptions extends PlanOptions {
  readonly as: string | undefined;
  readonly at: string | undefined;
  readonly directory: string | undefined;
  readonly allowNetwork: boolean;
  readonly without: readonly string[];
}

/** A pool without shared blocks copies each volume. */
export const COPY_TIMEOUT_MS = 24 * 3_600_000;

export type CloneOutput = Output<JsonOf<typeof clonedProjectJson>>;
/** Asks the plugin for the copy. */
export type MakeCopy = (request: Omit<CopyRequest, 'maxHoldMs' | 'next' | 'snapshot'>) => Promise<NewCopy>;

export const cloneProject: Run<CloneOptions, JsonOf<typeof clonedProjectJson>> = async (call, context) => {
  const {
    names: [project = ''],
    options,
  } = call;
  const { at } = options;
  // The view of a project costs a dozen engine calls, and a copy of the present does not need it.
  if (at === undefined) await requireHere(context, project);
  const snapshot = at === undefined ? undefined : chooseSnapshot(await openHere(context, project), at).name;
  const isOfNow = snapshot === undefined && !options.dryRun;
  const maxHoldMs = isOfNow ? await confirmCost(context, project, options) : undefined;
  return cloneWith(context, call, (request) =>
    context.admin.post('/v1/copies', { ...request, snapshot, maxHoldMs }, COPY_TIMEOUT_MS),
  );
};

/** Makes a copy, starts it, and keeps it. */
export function cloneWith(
  context: CommandContext,
  { names: [project = ''], options }: Call<CloneOptions>,
  make: MakeCopy,
): Promise<CloneOutput> {
  const { admin } = context;
  const { allowNetwork: allowsNetwork, as: name = `${project}-copy`, directory, dryRun, without } = options;
  return withLease(context, undefined, async ({ id, signal }) => {
    const request = {
      id,
      project,
      name,
      directory: directory && path.resolve(directory),
      allowsNetwork,
      without,
    };
    if (dryRun) {
      const preview = await make({ ...request, isPreview: true });
      return outputOfPlan(splitLines(describe({ ...preview, ports: [] }, allowsNetwork).trimEnd()));
    }
    await confirmNetwork(context, project, options);
    printProgress(context, `cloning project ${project}`);
    const [copy] = await Promise.all([make(request), requireCompose({ signal })]);
    printLines(context, describe(copy, allowsNetwork));
    if (copy.services.length === 0)
      throw new Failure(
        exitCodes.failed,
        `no service of project ${project} can run in a copy, so none was made`,
      );
    printProgress(context, `starting ${few(copy.services)}`);
    const { isOk, lastLines } = await compose(composeOf(copy), ['up', '--detach'], { signal });
    if (signal.aborted) throw new Failure(exitCodes.failed, 'no copy was made');
    // One that has not come up still has the data that the user wants.
    await admin.post('/v1/copies/keep', { name, id });
    return {
      document: { ...copy, isRunning: isOk },
      text: `${name}\n`,
      sentence: `copy ${name} ${isOk ? 'runs' : 'exists, but has not come up'}`,
      notes: [
        ...(isOk ? [] : ['"docker compose up" has failed in the copy:', ...indented(lastLines)]),
        ...howToUse(copy),
      ],
      exitCode: isOk ? exitCodes.ok : exitCodes.failed,
    };
  });
}

/** @throws as `requireHere` */
export async function openHere(context: CommandContext, project: string): Promise<OpenProject> {
  await requireHere(context, project);
  return openProject(context, project, true);
}

/** @throws Failure if the project runs on another host, where this command cannot call Compose */
async function requireHere(context: CommandContext, project: string): Promise<void> {
  const { host, node, self } = await context.admin.get(
    '/v1/project-hosts/:name',
    { name: project },
    SEARCH_TIMEOUT_MS,
  );
  if (node !== self)
    throw new Failure(exitCodes.failed, `project ${project} is on host ${host}: run the command there`);
  if (context.usesAllHosts === true)
    throw new Failure(
      exitCodes.usage,
      'Compose could start the copy on another host: run the command with "docker --context default"',
    );
}

/** Returns the `maxHoldMs` for a snapshot of the project. */
export async function confirmCost(
  context: CommandContext,
  project: string,
  options: Pick<PlanOptions, 'yes'>,
): Promise<number | undefined> {
  const cost = await context.admin.get('/v1/projects/:name/cost', { name: project });
  return confirmSnapshotCost(context, `project ${project}`, cost, options);
}

/** @throws Failure if there is none */
export function chooseSnapshot({ view: { name, snapshots } }: OpenProject, at: string): Point {
  // A time never means a snapshot whose software and data did not run together.
  const candidates = snapshots.filter((one) => one.name === at || one.update?.isLate !== true);
  const found = findPoint(candidates, at, `snapshot of project ${name}`);
  if (found) return found;
  throw notFound(
    'snapshot',
    at,
    snapshots.map((one) => one.name),
  );
}

function describe(copy: NewCopy, allowsNetwork: boolean): string {
  return facts([
    ['copy of', `${copy.original} (${copy.source})`],
    ['directory', copy.directory],
    ['services', few(copy.services, 20) || 'none'],
    ['network', allowsNetwork ? OPEN_NETWORK : 'none: it reaches only itself'],
    ...factsOnPorts(copy),
    ...factsOnLimits(copy),
  ]);
}
