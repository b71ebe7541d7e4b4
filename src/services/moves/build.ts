/** Puts the parts of moves together. */
import type { Ctx } from '../../context.js';
import type { OperationKind } from '../../operations/operation.js';
import { beginMove } from './begin.js';
import { Departures } from './departures.js';
import type { MoveDeps } from './deps.js';
import { serveFlushes } from './flush.js';
import { moveKind } from './move.js';
import type { Moves } from './moves.js';
import { servePasses } from './receiver.js';
import { MoveRemains } from './remains.js';

export interface StartedMoves extends Moves {
  /** For the runner. */
  readonly kind: OperationKind;
  readonly remains: Pick<MoveRemains, 'tidy'>;
}

/** Serves other hosts and watches the records until `life` aborts. */
export function startMoves(life: Ctx, deps: MoveDeps): StartedMoves {
  const remains = new MoveRemains(deps);
  remains.follow(life);
  servePasses(life, deps, remains);
  serveFlushes(life, deps);
  const kind = moveKind(deps, new Departures(deps));
  return { begin: (ctx, request) => beginMove(ctx, deps, kind, request), kind, remains };
}
