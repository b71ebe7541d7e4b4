/** Checks the commands for the replicated pool, and begins their operations. */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import { volumeOptions } from '../../config/volume-options/options.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { formatSize, parseSize, sizeSyntax } from '../../lib/size.js';
import { quote } from '../../lib/text.js';
import type { OperationKind } from '../../operations/operation.js';
import type { Parent } from '../../cluster/state/operation-record.js';
import { osdOf } from './ceph/state.js';
import { type ChangeDeps, type OfPool, previewOf } from './changes/change.js';
import { creationKind, rejectSecondPool } from './changes/creation.js';
import { additionKind, checkAddition, checkDeparture, departureKind } from './changes/membership.js';
import { removalKind } from './changes/removal.js';
import { planRepair, type RepairPlan } from './changes/repair-plan.js';
import { findRecord, isUsable, repairKind } from './changes/repair.js';
import { checkUpgradeHosts, resizeKind, upgradeKind } from './changes/restarts.js';
import { MIN_COPY_BYTES } from './member/blockers.js';
import type { Medium } from './member/routes.js';
import { recordOfFile } from './pool.js';
import { COPIES, isOfNode, MAX_MEMBERS, type PoolRecord, settingsShape } from './record.js';
import { hasMonitor } from './observation.js';

const text = z.string().max(4096);
const medium = z.strictObject({ name: text, size: text.optional(), device: text.optional() });
type MediumRequest = z.infer<typeof medium>;

export const creationRequest = medium.extend({
  replicas: z.int(),
  /** Node IDs. */
  nodes: z.array(text),
  port: settingsShape.shape.port,
  isEncrypted: z.boolean(),
  isQuick: z.boolean().optional(),
  isDefault: z.boolean(),
});
export const additionRequest = medium.extend({ node: text, force: z.boolean() });

const MAX_COPY_BYTES = 2 ** 46;
/** Ceph's tool waits for ever if no monitor answers. */
const TOOL_MS = 5 * 60_000;

/**
 * Each method that changes the pool returns the ID of its operation, also of one that an equal request has
 * begun.
 */
export class PoolRequests {
  readonly #deps: ChangeDeps;
  readonly #kinds;

  constructor(deps: ChangeDeps) {
    this.#deps = deps;
    this.#kinds = {
      creation: creationKind(deps),
      addition: additionKind(deps),
      departure: departureKind(deps),
      resize: resizeKind(deps),
      upgrade: upgradeKind(deps),
      repair: repairKind(deps),
      removal: removalKind(deps),
    };
  }

  get kinds(): OperationKind[] {
    return Object.values(this.#kinds);
  }

  /**
   * Returns null if the pool exists already.
   * @throws `invalid_argument`; `conflict` if the name is taken, or the cluster has another replicated pool
   */
  async create(ctx: Ctx, request: z.infer<typeof creationRequest>): Promise<string | null> {
    const { cephPools, operations, pool } = this.#deps;
    const { isDefault, isEncrypted, isQuick, name, port } = request;
    if (!poolPattern.test(name))
      throw new AppError(
        'invalid_argument',
        `pool name ${quote(name)} is not allowed: use ${volumeOptions.pool.allowed}`,
      );
    rejectUnlessThreeCopies(request.replicas);
    const wanted = mediumOf(request);
    if (wanted === null)
      throw new AppError('invalid_argument', `pool ${name} needs either --size or --device`);
    const running = (await operations.runningOf(ctx, this.#kinds.creation)).find(
      (one) => one.subject === name,
    );
    if (running) return running.id;
    const record = await pool.fetch(ctx);
    if (record?.name === name && cephPools.has(name)) return null;
    if (record && !cephPools.has(record.name))
      throw new AppError(
        'conflict',
        `pool ${record.name} is unfinished: "docker openebs status" says what to do`,
      );
    rejectSecondPool(record);
    cephPools.rejectIfNameIsTaken(name);
    const nodes = this.#checkNodes([...new Set(request.nodes)]);
    const parameters = {
      name,
      fsid: randomUUID(),
      port,
      isEncrypted,
      isQuick,
      isDefault,
      nodes,
      medium: wanted,
    };
    return this.#begin(ctx, this.#kinds.creation, parameters);
  }

  async add(ctx: Ctx, request: z.infer<typeof additionRequest>): Promise<string> {
    return this.#begin(ctx, this.#kinds.addition, await this.#additionOf(ctx, request));
  }

  /** This and the next two reject as their operations would in their first step, and change nothing. */
  async checkAddition(ctx: Ctx, request: z.infer<typeof additionRequest>): Promise<void> {
    await checkAddition(previewOf(ctx, this.#deps, await this.#additionOf(ctx, request)));
  }

  async checkDeparture(ctx: Ctx, name: string): Promise<void> {
    const { fsid } = await this.#require(ctx, name);
    await checkDeparture(previewOf(ctx, this.#deps, { name, fsid, node: this.#deps.node }));
  }

  async checkUpgrade(ctx: Ctx, name: string): Promise<void> {
    const { fsid } = await this.#require(ctx, name);
    await checkUpgradeHosts(previewOf(ctx, this.#deps, { name, fsid }));
  }

  async #additionOf(ctx: Ctx, request: z.infer<typeof additionRequest>) {
    const { force, name, node } = request;
    const record = await this.#require(ctx, name);
    const wanted = mediumOf(request) ?? (await this.#usualMedium(ctx, record));
    return { name, fsid: record.fsid, node, medium: wanted, force };
  }

  /** Moves the copy of this host to the others. */
  async leave(ctx: Ctx, name: string, parent?: Parent): Promise<string> {
    const { fsid } = await this.#require(ctx, name);
    return this.#begin(ctx, this.#kinds.departure, { name, fsid, node: this.#deps.node }, parent);
  }

  async resize(ctx: Ctx, name: string, size: string | undefined): Promise<string> {
    const { fsid } = await this.#require(ctx, name);
    return this.#begin(ctx, this.#kinds.resize, {
      name,
      fsid,
      sizeBytes: size === undefined ? null : parseCopySize(size),
    });
  }

  async upgrade(ctx: Ctx, name: string): Promise<string> {
    return this.#begin(ctx, this.#kinds.upgrade, { name, fsid: (await this.#require(ctx, name)).fsid });
  }

  /** Changes nothing. */
  async planRepair(ctx: Ctx, name: string): Promise<Pick<RepairPlan, 'actions' | 'blocker' | 'warning'>> {
    const deps = this.#deps;
    const record = await findRecord(ctx, deps, name);
    const [observation, usable] = await Promise.all([deps.pool.observe(ctx, record), isUsable(deps, name)]);
    const { actions, blocker, warning } = planRepair(observation, usable);
    return { actions, blocker, warning };
  }

  async repair(ctx: Ctx, name: string, agreed: string | null): Promise<string> {
    const { fsid } = await findRecord(ctx, this.#deps, name);
    return this.#begin(ctx, this.#kinds.repair, { name, fsid, agreed });
  }

  async remove(ctx: Ctx, name: string, force: boolean): Promise<string> {
    return this.#begin(ctx, this.#kinds.removal, {
      name,
      fsid: (await this.#require(ctx, name)).fsid,
      force,
    });
  }

  /**
   * Deletes this host's copy of a pool.
   * @param force does it although that pool does not answer
   * @throws `not_found`; `in_use` if the pool still counts on it, or may do so
   */
  async removeOldCopy(ctx: Ctx, name: string, force: boolean): Promise<void> {
    const { call, node, ownFile, pool } = this.#deps;
    const own = await ownFile();
    if (own?.pool.name !== name) throw new AppError('not_found', `this host has no copy of a pool ${name}`);
    const record = await pool.fetch(ctx);
    const isOfCluster = record?.fsid === own.pool.fsid;
    const ceph = await (
      await pool.admin(isOfCluster ? record : recordOfFile(own))
    )
      .observe(ctx)
      .catch(() => null);
    const osd = ceph && osdOf(ceph, own);
    // The original of a clone serves this copy.
    const isOfOriginal =
      !isOfNode(own, node) &&
      osd?.isUp === true &&
      (await call(ctx, node, 'report', null)).address !== own.address;
    if (!isOfOriginal && (ceph ? osd?.uuid === own.osdUuid || hasMonitor(ceph, own) : isOfCluster))
      throw new AppError(
        'in_use',
        `pool ${name} still counts on this host: "docker openebs status" in its cluster says what to do`,
      );
    if (ceph === null && !force)
      throw new AppError(
        'in_use',
        `pool ${name} does not answer, so this may be the last copy of its volumes. If the pool was removed, or nobody needs them, add --force`,
      );
    await call(ctx, node, 'erase', { fsid: own.pool.fsid });
  }

  /** Runs `ceph`, or `rbd` or `rados` if that is the first word, as Ceph's administrator. */
  async runTool(
    ctx: Ctx,
    words: readonly string[],
  ): Promise<{ code: number; output: string; errors: string }> {
    const { ownFile, pool } = this.#deps;
    const own = await ownFile().catch(() => null);
    const record = pool.known() ?? (own && recordOfFile(own));
    if (record === null)
      throw new AppError('not_found', 'the cluster has no replicated pool, so the plugin runs no Ceph');
    const command = ['rbd', 'rados'].includes(words[0] ?? '')
      ? words
      : ['ceph', '--connect-timeout=15', ...words];
    const { code, stderr, stdout } = await (await pool.admin(record)).run(ctx, command, TOOL_MS);
    return { code, output: stdout.toString(), errors: stderr };
  }

  async #require(ctx: Ctx, name: string): Promise<PoolRecord> {
    const record = await this.#deps.pool.fetch(ctx);
    if (record?.name === name) return record;
    const known = record === null ? '' : `: its name is ${record.name}`;
    throw new AppError('not_found', `the cluster has no replicated pool ${quote(name)}${known}`);
  }

  async #begin<Parameters extends OfPool>(
    ctx: Ctx,
    kind: OperationKind<Parameters>,
    parameters: Parameters,
    parent?: Parent,
  ) {
    const { node, operations } = this.#deps;
    const same = (await operations.runningOf(ctx, kind)).find((one) =>
      isDeepStrictEqual(one.parameters, parameters),
    );
    return (
      same ??
      (await operations.begin(ctx, kind, { subject: parameters.name, volumes: [], node, parameters, parent }))
    ).id;
  }

  #checkNodes(nodes: string[]): string[] {
    if (nodes.length < COPIES)
      throw new AppError(
        'invalid_argument',
        `a replicated pool needs three hosts, and has ${String(nodes.length)}: with two, it would either stop when one is down, or keep a single copy. ` +
          'Let more hosts join the cluster ("docker openebs cluster init"); a small one will do. With fewer hosts, back up to another one ("docker openebs backup repo add")',
      );
    if (nodes.length > MAX_MEMBERS)
      throw new AppError(
        'invalid_argument',
        `a replicated pool can have ${String(MAX_MEMBERS)} hosts: choose them with --host`,
      );
    return nodes;
  }

  async #usualMedium(ctx: Ctx, record: PoolRecord): Promise<Medium> {
    const copies = (await this.#deps.pool.observe(ctx, record)).members.flatMap(({ copy }) => copy ?? []);
    if (copies.length > 0 && !copies.some(({ isOnDevice }) => isOnDevice))
      return { sizeBytes: Math.max(...copies.map(({ sizeBytes }) => sizeBytes)) };
    throw new AppError(
      'invalid_argument',
      `say where the host keeps its copy of pool ${record.name}: add --device or --size`,
    );
  }
}

function rejectUnlessThreeCopies(replicas: number): void {
  if (replicas === COPIES) return;
  const why =
    replicas > COPIES
      ? 'more hosts give it more space, and backups protect against more than a lost host'
      : 'with two, it would either stop when a host is down, or confirm writes that only one disk has. For one copy, leave the option out';
  throw new AppError('invalid_argument', `a replicated pool has three copies, so use --replicas 3: ${why}`);
}

/** Returns null if the request names none. */
function mediumOf({ device, name, size }: MediumRequest): Medium | null {
  if (size !== undefined && device !== undefined)
    throw new AppError('invalid_argument', `pool ${name} needs either --size or --device, not both`);
  if (device !== undefined) return { device };
  return size === undefined ? null : { sizeBytes: parseCopySize(size) };
}

function parseCopySize(size: string): number {
  const bytes = parseSize(size, 2 ** 20);
  if (bytes !== undefined && bytes >= MIN_COPY_BYTES && bytes <= MAX_COPY_BYTES) return bytes;
  throw new AppError(
    'invalid_argument',
    `size ${quote(size)} is not allowed: use ${sizeSyntax}, from ${formatSize(MIN_COPY_BYTES)} to ${formatSize(MAX_COPY_BYTES)}`,
  );
}
