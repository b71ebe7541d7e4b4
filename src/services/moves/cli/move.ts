/** The command `volume move`. */
import type { Run } from '../../../cli/command.js';
import { type PlanOptions, reviewPlan } from '../../../cli/consent.js';
import { few } from '../../../lib/text.js';
import type { MovePlan } from '../begin.js';
import { explainInterrupt, followMove } from '../../../cli/operations.js';
import type { moveJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

export interface MoveOptions extends PlanOptions {
  readonly pool: string | undefined;
  readonly restart: boolean;
}

/** Starts a move, and prints its progress until it ends. The move continues if the command is interrupted. */
export const moveVolume: Run<MoveOptions, JsonOf<typeof moveJson>> = async (
  { names: [volume = '', node], options },
  context,
) => {
  const request = { volume, node, pool: options.pool, restart: options.restart };
  const dryRun = await reviewPlan(context, options, options.restart ? `Move ${volume}?` : null, async () =>
    describePlan(volume, (await context.admin.post('/v1/move-plans', request)).plan),
  );
  if (dryRun) return dryRun;
  const { id } = await context.admin.post('/v1/moves', request);
  if (id === null) return { document: {}, text: `${volume}\n`, notes: [`volume ${volume} is there already`] };
  explainInterrupt(context, 'move', id);
  const move = await followMove(context, id);
  return { document: move, text: `${volume}\n`, sentence: `moved volume ${volume}`, notes: move.remarks };
};

function describePlan(volume: string, plan: MovePlan | null): string[] {
  if (plan === null) return [`volume ${volume} is there already, or is on its way`];
  const { host, pool, stopped } = plan;
  return [
    `volume ${volume} moves to pool ${pool}${host === null ? '' : ` on host ${host}`}`,
    ...(stopped.length > 0 ? [`these containers stop briefly, and start again: ${few(stopped, 50)}`] : []),
  ];
}
