/**
 * Finds out whether a container still has a volume. Docker itself protects the volumes of stopped containers,
 * but only on the host of the container, and only if the plugin ran when Docker started.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import { few } from '../../lib/text.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isUnavailable } from '../records/liveness.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { volumeInUseError } from '../volume-errors.js';

/**
 * How long to wait for the other hosts to list their containers. Longer than the 15 s after which a failed
 * host is unavailable.
 */
const REPORT_MS = 20_000;
const REPORT_POLL_MS = 50;

/** A container that has the volume. */
interface Owner {
  readonly container: string;
  /** Its host. */
  readonly node: string;
}

/**
 * Checks that no container on any host has the volume. Returns the revision of shared state until which this
 * is certain, or Infinity if there is no other host.
 * @throws `in_use` if a container on any host has the volume, `unavailable` if a host does not say whether it
 * has one
 */
export async function rejectIfOwned(ctx: Ctx, deps: ConnectedDeps, volume: VolumeRecord): Promise<number> {
  const { engine, node, records } = deps;
  if (volume.status !== 'ready') return Infinity;
  const here = new Set(await engine.volumeUsers(ctx, volume.name, 'all'));
  const owners = [...here].map((container) => ({ container, node }));
  if (owners.length > 0) throw ownedError(deps, volume, owners);
  const others = records.nodes().filter((other) => other !== node);
  return others.length === 0 ? Infinity : rejectIfOwnedBy(ctx, deps, volume, others);
}

async function rejectIfOwnedBy(
  ctx: Ctx,
  deps: ConnectedDeps,
  volume: VolumeRecord,
  others: readonly string[],
): Promise<number> {
  const { inventory, liveness } = deps;
  const { name } = volume;
  let silent = others;
  const request = await inventory.ask(ctx);
  const endsAt = performance.now() + REPORT_MS;
  for (;;) {
    const answers = await Promise.all(silent.map((other) => askHost(ctx, deps, { name, other, request })));
    const owners = answers.flatMap((answer) => answer.owners);
    if (owners.length > 0) throw ownedError(deps, volume, owners);
    silent = answers.flatMap((answer) => (answer.isComplete ? [] : [answer.node]));
    if (silent.length === 0 && answers.length === others.length) return request;
    // Asks all hosts again, because a host that answered early may have got a container since.
    if (silent.length === 0) {
      silent = others;
      continue;
    }
    const isOver = performance.now() > endsAt || ctx.signal.aborted;
    if (isOver || silent.every((other) => isUnavailable(liveness, other)))
      throw unknownError(deps, name, silent);
    await sleep(REPORT_POLL_MS, ctx.signal);
  }
}

/** A request to another host for the containers that have the volume. */
interface Question {
  readonly name: string;
  readonly other: string;
  /** The revision of shared state at which this host has asked. */
  readonly request: number;
}

interface Answer {
  readonly node: string;
  readonly owners: readonly Owner[];
  /**
   * True if the host has no other container with the volume. Docker creates containers also while its host
   * has no connection to etcd, but none with a volume that is newer than the last connection.
   */
  readonly isComplete: boolean;
}

async function askHost(
  ctx: Ctx,
  { inventory, liveness, records }: ConnectedDeps,
  { name, other, request }: Question,
): Promise<Answer> {
  const report = await inventory.read(ctx, other);
  const isCurrent = report?.isCurrent(request) === true;
  // An outdated list counts only for an unavailable host. A running host may just have removed the container.
  const isValid = isCurrent || isUnavailable(liveness, other);
  const found = isValid ? (report?.containers ?? []) : [];
  return {
    node: other,
    owners: found
      .filter(({ volumes }) => volumes.includes(name))
      .map((container) => ({ container: container.name, node: other })),
    isComplete: isCurrent || liveness.isGoneSince(other, records.createdAt(name)),
  };
}

function ownedError(deps: ConnectedDeps, volume: VolumeRecord, owners: readonly Owner[]): AppError {
  const { liveness, node, records } = deps;
  const { name } = volume;
  const holder = records.usedBy(volume);
  if (holder !== undefined && !isUnavailable(liveness, holder))
    return volumeInUseError(name, records.nodeName(holder));
  const names = owners.map(({ container, node: host }) =>
    host === node ? container : `${container} on host ${records.nodeName(host)}`,
  );
  const unavailable = owners.find(({ node: host }) => isUnavailable(liveness, host));
  const remedy = 'remove the container first, even if it is stopped';
  const text = `volume ${name} belongs to ${few(names)}: ${remedy}`;
  return new AppError(
    'in_use',
    unavailable ? `${text}. ${describeUnavailable(deps, unavailable.node)}` : text,
  );
}

function unknownError(deps: ConnectedDeps, name: string, silent: readonly string[]): AppError {
  const { liveness, records } = deps;
  const unavailable = silent.find((node) => isUnavailable(liveness, node));
  const why =
    unavailable === undefined
      ? `host ${few(silent.map((node) => records.nodeName(node)))} did not report its containers in time. Check that Docker ` +
        'answers there and that all hosts have the same version of the plugin, then try again'
      : `a container on host ${records.nodeName(unavailable)} may have it. ${describeUnavailable(deps, unavailable)}`;
  return new AppError('unavailable', `volume ${name} cannot be removed now: ${why}`);
}

function describeUnavailable({ records }: ConnectedDeps, node: string): string {
  const host = records.nodeName(node);
  return `Host ${host} is unavailable: start it or reconnect it. If it is lost, run "docker openebs host rm ${host}" first`;
}
