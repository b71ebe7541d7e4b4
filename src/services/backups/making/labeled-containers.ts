/**
 * Stops containers and runs commands before and after the snapshot of a backup, as their labels request. The
 * containers may be on any host.
 */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { few } from '../../../lib/text.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { OperationContainers } from '../../../operations/suspension/operation-containers.js';
import type { BackupDeps } from '../deps.js';
import { type LabeledCommand, type Phase, type BackupLabels, backupLabelsOf } from './labels.js';

export const usingHostShape = z.object({ node: z.string(), volumes: z.array(z.string()).min(1) });
/** A host, with the names of the volumes that it uses. */
export type UsingHost = z.infer<typeof usingHostShape>;

const texts = z.array(z.string());
const preparedShape = z.object({ stop: texts, notes: texts, failures: texts });
/**
 * `stop` has the IDs of the containers to stop for the snapshot. `failures` says which labels had no effect,
 * which fails the backup.
 */
type Prepared = z.infer<typeof preparedShape>;

const beforeRoute: RequestRoute<string[], Prepared> = {
  name: 'backup-before',
  action: 'prepare the containers on',
  input: usingHostShape.shape.volumes,
  output: preparedShape,
};

/** Answers with the problems. */
const afterRoute: RequestRoute<string[], string[]> = {
  name: 'backup-after',
  action: 'run the commands after a backup on',
  input: usingHostShape.shape.volumes,
  output: z.array(z.string()),
};

/** The volumes stay reserved while a command runs, so it needs a timeout. */
const COMMAND_MS = 3_600_000;

/** A container, with what its labels ask of a backup. */
export interface Labeled extends BackupLabels {
  readonly id: string;
  readonly name: string;
  readonly hasImage: boolean;
}

/** Lets the backups of all hosts reach the containers of this one. */
export function serveLabeledContainers(life: Ctx, deps: BackupDeps): void {
  deps.link.serveRequest(life, beforeRoute, async (ctx, { input }) => {
    const users = await findLabeled(ctx, deps, input);
    for (const user of users) await runCommand(ctx, deps, user, 'pre');
    for (const { id, stop } of users) if (stop === 'for good') await deps.engine.stopContainer(ctx, id);
    const stop = users.filter((user) => user.stop === 'for the snapshot').map(({ id }) => id);
    const withIgnoredLabels = users.filter(({ ignored }) => ignored.length > 0);
    return {
      stop,
      notes: withIgnoredLabels.filter(({ hasImage }) => hasImage).map(noteOnIgnored),
      failures: withIgnoredLabels.filter(({ hasImage }) => !hasImage).map(describeMissingImage),
    };
  });
  deps.link.serveRequest(life, afterRoute, async (ctx, { input }) =>
    runPostCommands(ctx, deps, await findLabeled(ctx, deps, input)),
  );
}

/** Returns the problems, which must not prevent the upload. */
export async function runPostCommands(
  ctx: Ctx,
  deps: BackupDeps,
  users: readonly Labeled[],
): Promise<string[]> {
  const problems: string[] = [];
  for (const user of users)
    await runCommand(ctx, deps, user, 'post').catch((reason: unknown) =>
      problems.push(AppError.from(reason).message),
    );
  return problems;
}

/** Returns the hosts that have these volumes attached. */
export function usingHostsOf({ records }: BackupDeps, volumes: readonly VolumeRecord[]): UsingHost[] {
  return [...Map.groupBy(volumes, (volume) => records.usedBy(volume))].flatMap(([node, used]) =>
    node === undefined ? [] : { node, volumes: used.map(({ name }) => name) },
  );
}

/**
 * Runs the commands that come before the snapshot, and then stops containers. Call `resumeContainers`
 * afterwards, also if this fails.
 */
export async function prepareContainers(
  ctx: Ctx,
  deps: BackupDeps,
  containers: OperationContainers,
  hosts: readonly UsingHost[],
): Promise<Omit<Prepared, 'stop'>> {
  const prepared: (Prepared & UsingHost)[] = [];
  for (const host of hosts)
    prepared.push({ ...host, ...(await deps.link.request(ctx, host.node, beforeRoute, host.volumes)) });
  for (const { node, stop, volumes } of prepared)
    if (stop.length > 0) await containers.suspendUsers(ctx, node, { volumes, only: stop });
  return {
    notes: prepared.flatMap(({ notes }) => notes),
    failures: prepared.flatMap(({ failures }) => failures),
  };
}

/**
 * Starts the stopped containers, and then runs the commands that come after the snapshot.
 * @returns the problems, which must not prevent the upload
 */
export async function resumeContainers(
  ctx: Ctx,
  deps: BackupDeps,
  containers: OperationContainers,
  hosts: readonly UsingHost[],
): Promise<string[]> {
  const problems = await containers.resume(ctx);
  for (const { node, volumes } of hosts) {
    const running = deps.link.request(ctx, node, afterRoute, volumes);
    problems.push(...(await running.catch((reason: unknown) => [AppError.from(reason).message])));
  }
  ctx.signal.throwIfAborted();
  return problems;
}

async function findLabeled(ctx: Ctx, deps: BackupDeps, volumes: readonly string[]): Promise<Labeled[]> {
  return findLabeledAmong(ctx, deps, await deps.engine.runningUsers(ctx, volumes));
}

export async function findLabeledAmong(
  ctx: Ctx,
  { engine }: BackupDeps,
  containers: readonly Pick<Labeled, 'id' | 'name'>[],
): Promise<Labeled[]> {
  const labeled: Labeled[] = [];
  for (const { id, name } of containers) {
    const container = await engine.inspect(ctx, 'containers', id);
    if (container === null) continue;
    const image = await engine.inspect(ctx, 'images', container.Image);
    labeled.push({ id, name, hasImage: image !== null, ...backupLabelsOf(container, image) });
  }
  return labeled;
}

/** @throws `conflict` if the command fails */
export async function runCommand(ctx: Ctx, deps: BackupDeps, user: Labeled, phase: Phase): Promise<void> {
  const command = user[phase];
  if (command === null) return;
  const limited = withDeadline(ctx, COMMAND_MS);
  const code = await deps.engine
    .runInContainer(limited, { ...command, container: user.id })
    .catch((reason: unknown) => {
      ctx.signal.throwIfAborted();
      const why = limited.signal.aborted ? 'it did not end within an hour' : AppError.from(reason).message;
      throw commandError(user, command, why);
    });
  if (code !== 0)
    throw commandError(
      user,
      command,
      code === null ? 'the container has ended' : `exit code ${String(code)}`,
    );
}

/** Leaves out the command, which often has a password. */
function commandError({ name }: Labeled, { label }: LabeledCommand, why: string): AppError {
  const text = `the command in the label ${label} of container ${name} has failed (${why}): try it with "docker exec ${name} /bin/sh -c COMMAND"`;
  return new AppError('conflict', text);
}

function noteOnIgnored({ ignored, name }: Labeled): string {
  return `ignored: ${few(ignored)} of container ${name}, because its image may have set that: give the container a label with another value`;
}

function describeMissingImage({ ignored, name }: Labeled): string {
  return `${few(ignored)} of container ${name} had no effect, because its image is gone and may have set that: recreate the container`;
}
