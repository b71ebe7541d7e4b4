/** The commands that take, list, inspect and remove snapshots, and roll back to them. */
import { parseSnapshotName, parseSnapshotReference } from '../../../lib/snapshot-names.js';
import type { SnapshotMessage } from '../admin-routes.js';
import type { AdminClient } from '../../../admin/client.js';
import type { VolumeMessage } from '../../../admin/messages/volumes.js';
import { exitCodes, Failure, NotFound, printLines, type Run } from '../../../cli/command.js';
import {
  type ForceOption,
  type InspectOptions,
  notFound,
  removeEach,
  showFound,
} from '../../../cli/inspect.js';
import { explainInterrupt, followOperation } from '../../../cli/operations.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { type WhyOption, withWhyKept } from '../../../cli/output/why-kept.js';
import { facts, size } from '../../../cli/output/table.js';
import { hasNoLimit, NO_LIMIT } from '../../../cli/volume-size.js';
import { describeTime, findPoint, timeSince } from '../../../cli/point-in-time.js';
import { confirmSnapshotCost } from './cost.js';
import { requireConsent, type YesOption } from '../../../cli/consent.js';
import type { rollbackJson, snapshotJson, snapshotRowJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { removedJson } from '../../../cli/json/common.js';

/** A copy of a large volume takes hours. */
const COPY_TIMEOUT_MS = 24 * 3_600_000;
/** The pool needs time for each piece of a snapshot that it deletes. */
const REMOVE_TIMEOUT_MS = 120_000;

/** Runs `snapshot create`. The snapshot continues if the command is interrupted. */
export const createSnapshot: Run<YesOption, JsonOf<typeof snapshotJson>> = async (
  { names: [volume = '', name], options },
  context,
) => {
  const { admin } = context;
  if (name !== undefined) asUsage(() => parseSnapshotName(name));
  const cost = await admin.get('/v1/snapshots/cost', { volume });
  const maxHoldMs = await confirmSnapshotCost(context, `volume ${volume}`, cost, options);
  const { id } = await admin.post('/v1/snapshots', { volume, name, maxHoldMs });
  await followOperation(context, id, COPY_TIMEOUT_MS);
  const snapshot = (await snapshotsOf(admin, volume)).find(({ operation }) => operation === id);
  if (snapshot) {
    const reference = referenceOf(snapshot);
    return { document: snapshot, text: `${reference}\n`, sentence: `took snapshot ${reference}` };
  }
  throw new Failure(exitCodes.failed, `somebody has already removed the new snapshot of volume ${volume}`);
};

interface RollbackOptions extends YesOption {
  readonly at: string | undefined;
  readonly restart: boolean;
  readonly dryRun: boolean;
}

/** Runs `snapshot rollback`. The rollback continues if the command is interrupted. */
export const rollBack: Run<RollbackOptions, JsonOf<typeof rollbackJson>> = async (
  { names: [typed = ''], options },
  context,
) => {
  const { admin } = context;
  const { at, dryRun, restart } = options;
  const snapshot = await chooseSnapshot(admin, typed, at);
  const { createdAt, name, volume } = snapshot;
  await admin.post('/v1/snapshots/rollback-checks', { volume, restart });
  const text = describeRollback(snapshot, restart);
  if (dryRun) return { document: { volume, snapshot, restart }, text };
  printLines(context, text);
  await requireConsent(context, options, {
    question: `Roll ${volume} back, and set aside its data of the last ${timeSince(createdAt)}?`,
    outcome: 'nothing was rolled back',
  });
  const { id } = await admin.post('/v1/snapshots/rollback', { snapshot: referenceOf(snapshot), restart });
  explainInterrupt(context, `rollback to ${name}`, id);
  const rollback = await followOperation(context, id, COPY_TIMEOUT_MS);
  const sentence = `rolled volume ${volume} back to snapshot ${name}`;
  return { document: rollback, text: `${volume}\n`, sentence, notes: rollback.remarks };
};

function describeRollback(
  { createdAt, kind, name, project, volume }: SnapshotMessage,
  restart: boolean,
): string {
  return facts([
    ['volume', volume],
    ['back to', describeTime(createdAt)],
    ['snapshot', `${name} (${kind})`],
    ['sets aside', 'all that was written since then'],
    ['keeps', project && `the images, the files and the other volumes of project ${project} as they are now`],
    ['restarts', restart ? 'the containers that use the volume' : ''],
    ['way back', `the present data becomes the snapshot ${volume}@before-rollback-TIME`],
  ]);
}

/** @param typed a volume, or a snapshot as `snapshot ls` shows it */
async function chooseSnapshot(
  admin: AdminClient,
  typed: string,
  at: string | undefined,
): Promise<SnapshotMessage> {
  if (typed.includes('@')) {
    if (at !== undefined)
      throw new Failure(exitCodes.usage, `${typed} already names a snapshot: leave out --at`);
    const named = await findSnapshot(
      admin,
      asUsage(() => parseSnapshotReference(typed)),
    );
    if (named instanceof Failure) throw named;
    return named;
  }
  const all = await snapshotsOf(admin, typed);
  const found =
    at === undefined
      ? all.findLast(({ kind }) => kind !== 'rollback')
      : findPoint(all, at.replace(`${typed}@`, ''), `snapshot of volume ${typed}`);
  if (found) return found;
  if (at === undefined) throw new NotFound(`volume ${typed} has no snapshot to go back to`);
  throw notFound(
    'snapshot',
    at,
    all.map(({ name }) => name),
  );
}

/**
 * Runs `snapshot ls`. A volume whose host does not answer is reported, and does not hide the snapshots of
 * others.
 */
export const listSnapshots: Run<ListOptions & WhyOption, readonly JsonOf<typeof snapshotRowJson>[]> = async (
  { names, options },
  { admin },
) => {
  const { volumes: all } = await admin.get('/v1/volumes');
  const withSnapshots = all.filter(({ status }) => status.snapshots !== undefined).map(({ name }) => name);
  const volumes = names.length > 0 ? names : withSnapshots;
  const lists = await Promise.all(volumes.map((volume) => snapshotsOf(admin, volume).catch(asFailure)));
  const failures = lists.filter((list) => list instanceof Failure);
  if (names.length > 0 && failures[0]) throw failures[0];
  const snapshots = lists.flatMap((list) => (list instanceof Failure ? [] : list));
  const items = snapshots.map((one) => ({
    ...one,
    snapshot: referenceOf(one),
    size: sizeOf(one, all),
    onDisk: onDisk(one),
  }));
  const heads = ['SNAPSHOT', 'CREATED', 'KIND', 'SIZE', 'ON DISK'];
  return {
    ...listOf(withWhyKept({ items, heads, rowOf }, options), options),
    notes: failures.map(({ message }) => message),
    exitCode: failures[0]?.exitCode ?? exitCodes.ok,
  };
};

export const inspectSnapshots: Run<InspectOptions, readonly JsonOf<typeof snapshotJson>[]> = async (
  call,
  { admin },
) => {
  const references = call.names.map((text) => asUsage(() => parseSnapshotReference(text)));
  const { volumes } = await admin.get('/v1/volumes');
  const results = await Promise.all(references.map((one) => findSnapshot(admin, one).catch(asFailure)));
  return showFound(call, results, (snapshot) => detailsOf(snapshot, volumes));
};

export const removeSnapshots: Run<ForceOption, JsonOf<typeof removedJson>> = (call, { admin }) => {
  const { force } = call.options;
  for (const text of call.names) asUsage(() => parseSnapshotReference(text));
  return removeEach(call, (snapshot) =>
    admin.post('/v1/snapshots/remove', { snapshot, force }, REMOVE_TIMEOUT_MS),
  );
};

async function snapshotsOf(admin: AdminClient, volume: string): Promise<readonly SnapshotMessage[]> {
  return (await admin.get('/v1/snapshots', { volume })).snapshots;
}

async function findSnapshot(
  admin: AdminClient,
  { name, volume }: Pick<SnapshotMessage, 'name' | 'volume'>,
): Promise<SnapshotMessage | Failure> {
  const all = await snapshotsOf(admin, volume);
  return (
    all.find((one) => one.name === name) ?? notFound('snapshot', `${volume}@${name}`, all.map(referenceOf))
  );
}

/** Checks an argument with a rule of the plugin, before anything has changed. */
function asUsage<Value>(parse: () => Value): Value {
  try {
    return parse();
  } catch (cause) {
    throw new Failure(exitCodes.usage, cause instanceof Error ? cause.message : String(cause), { cause });
  }
}

function asFailure(reason: unknown): Failure {
  if (reason instanceof Failure && reason.exitCode !== exitCodes.unreachable) return reason;
  throw reason;
}

function referenceOf({ volume, name }: SnapshotMessage): string {
  return `${volume}@${name}`;
}

function ageOf({ createdAt }: SnapshotMessage): string {
  return `${timeSince(createdAt)} ago`;
}

function sizeOf({ sizeBytes, volume }: SnapshotMessage, volumes: readonly VolumeMessage[]): string {
  const isUnlimited = volumes.some(({ name, status }) => name === volume && hasNoLimit(status));
  return isUnlimited ? NO_LIMIT : size(sizeBytes);
}

function onDisk({ isCopy, allocatedBytes }: SnapshotMessage): string {
  return isCopy ? size(allocatedBytes) : 'shared';
}

function rowOf(snapshot: JsonOf<typeof snapshotRowJson>): readonly string[] {
  return [referenceOf(snapshot), ageOf(snapshot), snapshot.kind, snapshot.size, onDisk(snapshot)];
}

function detailsOf(snapshot: SnapshotMessage, volumes: readonly VolumeMessage[]): string {
  return facts([
    ['Snapshot', referenceOf(snapshot)],
    ['Created', `${snapshot.createdAt} (${ageOf(snapshot)})`],
    ['Kind', snapshot.kind],
    ['Project', snapshot.project],
    ['Schedule', snapshot.periods?.join(', ')],
    ['Size', sizeOf(snapshot, volumes)],
    ['On disk', onDisk(snapshot)],
  ]);
}
