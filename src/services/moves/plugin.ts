import type { ServicePlugin } from '../service.js';
import { moveRoutes } from './admin-routes.js';
import { startMoves } from './build.js';
import { createDrains, type Drains } from './drain.js';
import type { Moves } from './moves.js';
import { status } from './status.js';

export interface MovesApi extends Moves {
  readonly drains: Drains;
}

export const plugin: ServicePlugin<MovesApi> = {
  status,
  start(ctx, core) {
    const moves = startMoves(ctx, core);
    const drains = createDrains(core, moves);
    void core.cache.synced.then(() => moves.leftovers.tidy(ctx)).catch(() => undefined);
    return {
      api: { ...moves, drains },
      kinds: [moves.kind, drains.kind],
      routes: moveRoutes(ctx, moves, drains),
      tasks: [{ name: 'moves', pace: 'searches', run: (limited) => moves.leftovers.tidy(limited) }],
    };
  },
};
