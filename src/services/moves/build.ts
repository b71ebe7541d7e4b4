/** Puts the parts of moves together. */
import type { Ctx } from '../../context.js';
import type { OperationKind } from '../../operations/operation.js';
import { beginMove } from './begin.js';
import { MoveSender } from './sender.js';
import { serveFlushes } from './flush.js';
import { moveKind } from './move.js';
import type { Moves } from './moves.js';
import { servePasses } from './receiver.js';
import { MoveLeftovers } from './leftovers.js';
import type { Core } from '../core.js';

export interface StartedMoves extends Moves {
  /** For the runner. */
  readonly kind: OperationKind;
  readonly leftovers: Pick<MoveLeftovers, 'tidy'>;
}

/** Serves other hosts and watches the records until `life` aborts. */
export function startMoves(life: Ctx, deps: Core): StartedMoves {
  const leftovers = new MoveLeftovers(deps);
  leftovers.follow(life);
  servePasses(life, deps, leftovers);
  serveFlushes(life, deps);
  const kind = moveKind(deps, new MoveSender(deps));
  return { begin: (ctx, request) => beginMove(ctx, deps, kind, request), kind, leftovers };
}
