/** The snapshot without which `project update` changes nothing, and the rollback to it. */
import { type CommandContext, exitCodes, Failure, printLines, printProgress } from '../../../cli/command.js';
import type { YesOption } from '../../../cli/consent.js';
import { nameByTime } from '../../../lib/snapshot-names.js';
import { splitLines } from '../../../lib/text.js';
import { REMOVAL_TIMEOUT_MS } from './lease.js';

/**
 * Returns its name.
 * @throws Failure
 */
export async function takeSnapshot(
  context: CommandContext,
  project: string,
  { yes }: YesOption,
): Promise<string> {
  const name = nameByTime(new Date(), new Set(), 'before-update-');
  printProgress(context, `taking a snapshot of project ${project}`);
  const command = await context.loadCommand([
    'snapshot',
    'create',
    '--project',
    project,
    name,
    ...(yes ? ['--yes'] : []),
  ]);
  const { notes = [] } = await command(context).catch((cause: unknown) => {
    if (!(cause instanceof Failure)) throw cause;
    const lines = [
      `project ${project} was not updated, because it has no snapshot:`,
      ...splitLines(cause.message),
    ];
    throw new Failure(exitCodes.failed, lines, { cause });
  });
  printLines(context, notes);
  return name;
}

/**
 * Returns the snapshot that undoes the update. The plugin takes its own as Compose begins. If that is whole,
 * it has the last writes too, and expires by itself. So it replaces that of the command.
 */
export async function chooseWayBack(
  { admin }: CommandContext,
  project: string,
  taken: string,
): Promise<string> {
  try {
    const { snapshots } = await admin.get('/v1/projects/:name', { name: project }, REMOVAL_TIMEOUT_MS);
    const index = snapshots.findIndex(({ name }) => name === taken);
    const [own, later] = index < 0 ? [] : snapshots.slice(index);
    const isWhole =
      later?.kind === 'update' && later.update?.isLate === false && later.version === own?.version;
    if (!isWhole) return taken;
    await admin
      .post('/v1/projects/remove', { project, snapshot: taken }, REMOVAL_TIMEOUT_MS)
      .catch(() => undefined);
    return later.name;
  } catch (reason) {
    if (reason instanceof Failure) return taken;
    throw reason;
  }
}

/** Shows the plan of the rollback, and asks. Returns true if the project is back. */
export async function offerRollback(
  context: CommandContext,
  project: string,
  snapshot: string,
): Promise<boolean> {
  try {
    const command = await context.loadCommand([
      'snapshot',
      'rollback',
      '--project',
      project,
      '--at',
      snapshot,
    ]);
    const { notes = [], sentence = '' } = await command(context);
    printLines(context, [sentence, ...notes]);
    return true;
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    printLines(context, splitLines(reason.message));
    return false;
  }
}
