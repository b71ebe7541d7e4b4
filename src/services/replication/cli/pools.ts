/** The commands `pool ...` for the replicated pool. Their operations go on if they are interrupted. */
import {
  type Call,
  type CommandContext,
  exitCodes,
  Failure,
  type Output,
  printLines,
  type Run,
} from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent, reviewPlan } from '../../../cli/consent.js';
import type { MemberView } from '../health.js';
import { resolveNode } from '../../../cli/node-settings.js';
import { askNodes, findNode } from '../../../cli/nodes.js';
import { explainInterrupt, followMove } from '../../../cli/operations.js';
import { parseJson } from '../../../lib/json.js';
import { lines } from '../../../cli/output/table.js';
import type { changedPoolJson, repairJson, replicatedPoolJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { removedJson } from '../../../cli/json/common.js';

/** The plugin may have to wait for a Ceph and for hosts that do not answer. */
export const REQUEST_MS = 120_000;
const TOOL_MS = 6 * 60_000;

interface MediumOptions {
  readonly size: string | undefined;
  readonly device: string | undefined;
}

interface CreateOptions extends MediumOptions {
  readonly replicas: number | undefined;
  readonly host: readonly string[];
  readonly port: number;
  readonly quick: boolean;
  readonly unencrypted: boolean;
  readonly default: boolean;
  readonly directory: string | undefined;
}

const OF_OTHER_POOLS = ['rbdPool', 'namespace', 'cephConf', 'keyring', 'user', 'force'];

export function orCreateReplicated(other: Run): Run<CreateOptions, JsonOf<typeof replicatedPoolJson>> {
  return (call, context) => {
    const { directory, host, quick, replicas, unencrypted } = call.options;
    const given = Object.entries(call.options).filter(([, value]) => value !== undefined && value !== false);
    if (replicas === undefined && (host.length > 0 || quick || unencrypted))
      throw new Failure(
        exitCodes.usage,
        '--host, --quick and --unencrypted are for a replicated pool: add --replicas 3',
      );
    if (replicas === undefined) return other(call, context);
    if (given.some(([name]) => OF_OTHER_POOLS.includes(name)))
      throw new Failure(
        exitCodes.usage,
        'with --replicas, the plugin runs Ceph itself: leave out the options for your own Ceph',
      );
    if (directory !== undefined)
      throw new Failure(
        exitCodes.usage,
        'a replicated pool is in /var/lib/openebs. For another disk, use --device, or the setting DATA_DIR',
      );
    return createPool(call, context, replicas);
  };
}

async function createPool(
  { names: [name = ''], options }: Call<CreateOptions>,
  context: CommandContext,
  replicas: number,
) {
  const { device, port, size } = options;
  const nodes = await chooseNodes(context, options.host);
  const request = {
    name,
    replicas,
    size,
    device,
    nodes,
    port,
    isEncrypted: !options.unencrypted,
    isQuick: options.quick,
    isDefault: options.default,
  };
  const { id } = await context.admin.post('/v1/replicated-pool', request, REQUEST_MS);
  if (id === null)
    return report(context, name, [
      `pool ${name} exists already, and was not changed: see "pool resize" and "pool add"`,
    ]);
  explainInterrupt(context, 'creation', id);
  const { remarks } = await followMove(context, id);
  const { pools } = await context.admin.get('/v1/pools/ceph', {}, REQUEST_MS);
  const unusable = pools.find((one) => one.name === name)?.hosts.filter(({ state }) => state !== 'ok') ?? [];
  return report(context, name, [
    ...remarks,
    ...unusable.map(({ host, problem }) => `host ${host} cannot use it yet: ${problem}`),
    options.default
      ? 'New volumes go there.'
      : `To use it: docker volume create -d openebs -o pool=${name} NAME`,
  ]);
}

async function chooseNodes(context: CommandContext, listed: readonly string[]): Promise<string[]> {
  const { nodes } = await askNodes(context);
  if (listed.length === 0) return nodes.filter(({ drained }) => !drained).map(({ id }) => id);
  return listed
    .flatMap((names) => names.split(','))
    .map((name) => {
      const found = findNode(nodes, name.trim());
      if (found instanceof Failure) throw found;
      return found.id;
    });
}

/** Ends a command with the state of the pool. */
async function report(
  { admin }: CommandContext,
  name: string,
  notes: readonly string[] = [],
): Promise<Output<JsonOf<typeof replicatedPoolJson>>> {
  const { pool } = await admin.get('/v1/replicated-pool', {}, REQUEST_MS);
  const state = pool ? [`pool ${name}: ${pool.summary}`] : [];
  return {
    document: pool ?? { name },
    text: `${name}\n`,
    notes: [...state, ...notes.filter((note) => note !== '')],
  };
}

export async function replicatedPoolName({ admin }: CommandContext): Promise<string | null> {
  return (await admin.get('/v1/replicated-pool/name')).name;
}

export function orResizeReplicated(other: Run): Run<unknown, JsonOf<typeof replicatedPoolJson>> {
  return async (call, context) => {
    const [name = '', size] = call.names;
    if (name !== (await replicatedPoolName(context))) return other(call, context);
    const { id } = await context.admin.post('/v1/replicated-pool/resize', { name, size }, REQUEST_MS);
    explainInterrupt(context, 'resize', id);
    const { remarks } = await followMove(context, id);
    return {
      ...(await report(context, name, remarks)),
      exitCode: remarks.length === 0 ? exitCodes.ok : exitCodes.failed,
    };
  };
}

interface RemoveOptions {
  readonly force: boolean;
  readonly oldCopy: boolean;
  readonly yes: boolean;
}

export function orRemoveReplicated(other: Run): Run<RemoveOptions, JsonOf<typeof removedJson>> {
  return async (call, context) => {
    const { force, oldCopy } = call.options;
    const [name = ''] = call.names;
    const replicated = await replicatedPoolName(context);
    if (!oldCopy && !call.names.some((one) => one === replicated)) return other(call, context);
    if (call.names.length > 1)
      throw new Failure(exitCodes.usage, 'remove a replicated pool with a command of its own');
    const done = { document: { removed: [name] }, text: `${name}\n` };
    if (oldCopy) {
      await context.admin.post('/v1/replicated-pool/remove-old-copy', { name, force }, REQUEST_MS);
      return done;
    }
    if (force) {
      context.printError(
        `This deletes all data of pool ${name} on its hosts. To get a pool back instead: docker openebs pool repair ${name}\n`,
      );
      await requireConsent(context, call.options, {
        question: `Delete ${name}?`,
        outcome: 'nothing was deleted',
      });
    }
    const { id } = await context.admin.post('/v1/replicated-pool/remove', { name, force }, REQUEST_MS);
    const { remarks } = await followMove(context, id);
    return { ...done, notes: remarks };
  };
}

interface AddOptions extends MediumOptions, PlanOptions {
  readonly force: boolean;
}

export const addHost: Run<AddOptions, JsonOf<typeof changedPoolJson>> = async (
  { names: [name = '', host = ''], options },
  context,
) => {
  const { device, force, size } = options;
  const { node, shown } = await resolveNode(context, host);
  const { pool } = await context.admin.get('/v1/replicated-pool', {}, REQUEST_MS);
  const member = pool?.name === name ? pool.members.find((one) => one.node === node.id) : undefined;
  const plan = describeAddition(name, shown, member);
  const request = { name, node: node.id, size, device, force };
  if (options.dryRun) {
    if (!member?.isServing) await context.admin.post('/v1/replicated-pool/add-checks', request, REQUEST_MS);
    return outputOfPlan([plan]);
  }
  if (member?.isServing) return report(context, name, [plan]);
  if (member) {
    printLines(context, [plan]);
    await requireConsent(context, options, { question: 'Replace it?', outcome: 'nothing was changed' });
  }
  const { id } = await context.admin.post('/v1/replicated-pool/add', request, REQUEST_MS);
  explainInterrupt(context, 'extension', id);
  await followMove(context, id);
  return report(context, name, [
    `Host ${shown} now gets its data. "docker openebs status" shows how far that is.`,
  ]);
};

function describeAddition(name: string, host: string, member: MemberView | undefined): string {
  if (member === undefined) return `host ${host} gets a copy of pool ${name}`;
  return member.isServing
    ? `host ${host} has a copy already`
    : `Host ${host} has a copy of pool ${name} that does not work. It is deleted, and made again from the others.`;
}

export const upgradePool: Run<PlanOptions, JsonOf<typeof changedPoolJson>> = async (
  { names: [name = ''], options },
  context,
) => {
  const dryRun = await reviewPlan(context, options, `Upgrade ${name}?`, async () => {
    await context.admin.post('/v1/replicated-pool/upgrade-checks', { name }, REQUEST_MS);
    return [
      `the hosts of pool ${name} restart their Ceph one after the other, in the version of their plugin. There is no way back`,
    ];
  });
  if (dryRun) return dryRun;
  const { id } = await context.admin.post('/v1/replicated-pool/upgrade', { name }, REQUEST_MS);
  return report(context, name, (await followMove(context, id)).remarks);
};

export const repairPool: Run<PlanOptions, JsonOf<typeof repairJson>> = async (call, context) => {
  const [name = ''] = call.names;
  const plan = await context.admin.post('/v1/replicated-pool/repair-plan', { name }, REQUEST_MS);
  const { actions, blocker, warning } = plan;
  if (blocker !== null) throw new Failure(exitCodes.failed, `nothing was changed, because ${blocker}`);
  if (actions.length === 0 && warning === null) {
    const output = await report(context, name, ['it has nothing that this command repairs']);
    return call.options.dryRun ? { ...output, document: plan } : output;
  }
  const text = lines([
    'The repair will:',
    ...actions.map((action) => `  ${action}`),
    ...(warning === null ? [] : [warning]),
  ]);
  if (call.options.dryRun) return { document: plan, text };
  printLines(context, text);
  if (warning !== null)
    await requireConsent(context, call.options, { question: 'Continue?', outcome: 'nothing was changed' });
  const { id } = await context.admin.post(
    '/v1/replicated-pool/repair',
    { name, agreed: warning },
    REQUEST_MS,
  );
  await followMove(context, id);
  return report(context, name);
};

export const runCeph: Run<unknown, unknown> = async ({ names, options }, { admin }) => {
  const words =
    options.format === undefined || options.format === 'table' ? names : [...names, '--format=json'];
  const { code, errors, output } = await admin.post('/v1/replicated-pool/tool', { words }, TOOL_MS);
  return {
    document: parseJson(output) ?? null,
    text: output,
    notes: errors === '' ? [] : [errors.trimEnd()],
    exitCode: code === 0 ? exitCodes.ok : exitCodes.failed,
  };
};
