/** Puts the parts of moves together. */
import type { Ctx } from '../../context.js';
import type { OperationKind } from '../../operations/operation.js';
import { beginMove, type MovePlan, planMove } from './begin.js';
import { MoveSender } from './sender.js';
import { serveFlushes } from './flush.js';
import { moveKind } from './move.js';
import type { MoveRequest, Moves } from './moves.js';
import { servePasses } from './receiver.js';
import { MoveLeftovers } from './leftovers.js';
import type { Core } from '../core.js';

export interface StartedMoves extends Moves {
  plan(ctx: Ctx, request: MoveRequest): Promise<MovePlan | null>;
  /** For the runner. */
  readonly kind: OperationKind;
  readonly leftovers: MoveLeftovers;
}

/** Serves other hosts and watches the records until `life` aborts. */
export function startMoves(life: Ctx, core: Core): StartedMoves {
  const leftovers = new MoveLeftovers(core);
  leftovers.follow(life);
  servePasses(life, core, leftovers);
  serveFlushes(life, core);
  const kind = moveKind(core, new MoveSender(core));
  return {
    begin: (ctx, request) => beginMove(ctx, core, kind, request),
    plan: (ctx, request) => planMove(ctx, core, request),
    kind,
    leftovers,
  };
}
