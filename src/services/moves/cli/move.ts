/** The command `volume move`. */
import type { Run } from '../../../cli/command.js';
import { explainInterrupt, followMove } from '../../../cli/operations.js';
import type { moveJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

export interface MoveOptions {
  readonly pool: string | undefined;
  readonly restart: boolean;
}

/** Starts a move, and prints its progress until it ends. The move continues if the command is interrupted. */
export const moveVolume: Run<MoveOptions, JsonOf<typeof moveJson>> = async (
  { names: [volume = '', node], options },
  context,
) => {
  const { id } = await context.admin.post('/v1/moves', {
    volume,
    node,
    pool: options.pool,
    restart: options.restart,
  });
  if (id === null) return { document: {}, text: `${volume}\n`, notes: [`volume ${volume} is there already`] };
  explainInterrupt(context, 'move', id);
  const move = await followMove(context, id);
  return { document: move, text: `${volume}\n`, sentence: `moved volume ${volume}`, notes: move.remarks };
};
