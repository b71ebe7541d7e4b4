/** The command `host drain`, which can also move the volumes of the host away. */
import { type CommandContext, exitCodes, Failure, type Output, type Run } from '../../../cli/command.js';
import {
  changeSettings,
  drainNode,
  type DrainOptions,
  type FoundNode,
  resolveNode,
  warnOfFewerVoters,
} from '../../../cli/node-settings.js';
import { type PlanOptions, reviewPlan } from '../../../cli/consent.js';
import { few } from '../../../lib/text.js';
import { followMove } from '../../../cli/operations.js';
import type { drainJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { operationJson } from '../../../cli/json/common.js';

interface MovingDrainOptions extends DrainOptions, PlanOptions {
  readonly move: boolean;
  readonly restart: boolean;
}

export const drainWithMoves: Run<MovingDrainOptions, JsonOf<typeof drainJson>> = async (call, context) => {
  const { move, restart, undo } = call.options;
  if (undo && move) throw new Failure(exitCodes.usage, '--undo moves no volumes: leave out --move');
  if (restart && !move) throw new Failure(exitCodes.usage, '--restart needs --move');
  const [name = ''] = call.names;
  const dryRun = await reviewPlan(context, call.options, restart ? `Empty host ${name}?` : null, async () =>
    describePlan(context, await resolveNode(context, name), call.options),
  );
  if (dryRun) return dryRun;
  if (!move) return drainNode(call, context);
  return drainAndMove(context, await resolveNode(context, name), restart);
};

async function describePlan(
  context: CommandContext,
  found: FoundNode,
  { move, restart, undo }: MovingDrainOptions,
): Promise<string[]> {
  const { node, shown } = found;
  if (undo) return [`host ${shown} can get new volumes and run etcd again`];
  const drain = [
    `host ${shown} gets no new volumes, and other hosts run etcd`,
    ...(await warnOfFewerVoters(context, found)),
  ];
  if (!move) return drain;
  rejectUnlessMovable(found);
  const { volumes } = await context.admin.get('/v1/volumes');
  const stored = volumes.filter(({ status }) => status.node === node.id);
  const line = (what: string, isUsed: boolean) => {
    const names = stored
      .filter(({ status }) => Boolean(status.attachedTo) === isUsed)
      .map(({ name }) => name);
    return names.length === 0 ? [] : [`${what}: ${few(names, 50)}`];
  };
  return [
    ...drain,
    ...line('volumes that move', false),
    ...line(
      restart
        ? 'volumes that move, with a short stop of their containers'
        : 'volumes that stay while containers use them',
      true,
    ),
  ];
}

function rejectUnlessMovable({ node, nodes, shown }: FoundNode): void {
  if (node.state === 'unavailable' || node.isStopped === true)
    throw new Failure(
      exitCodes.failed,
      `the volumes of host ${shown} cannot be moved, because its plugin does not run: bring it back, or restore them from backups`,
    );
  if (nodes.every((other) => other === node || other.drained))
    throw new Failure(
      exitCodes.failed,
      `the volumes of host ${shown} cannot be moved, because the cluster has no other host that is not drained: let one join`,
    );
}

/** The plugin moves the volumes, and continues if the command is interrupted. */
async function drainAndMove(
  context: CommandContext,
  found: FoundNode,
  restart: boolean,
): Promise<Output<JsonOf<typeof operationJson>>> {
  const { node, shown } = found;
  rejectUnlessMovable(found);
  if (!node.drained)
    for (const warning of await warnOfFewerVoters(context, found)) context.printError(`${warning}\n`);
  if (!node.drained) await changeSettings(context, found, { drained: true });
  const { id } = await context.admin.post('/v1/drains', { node: node.id, restart });
  const drain = await followMove(context, id);
  return {
    document: drain,
    text: `host ${shown} is drained, and stores no volumes\n`,
    notes: drain.remarks,
  };
}
