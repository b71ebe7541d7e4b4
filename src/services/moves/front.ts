/** All that other services may use of moves. */
export { awaitMoves, type Drains, rejectIfLost } from './drain.js';
export { COPIED, type Moves } from './moves.js';
export { plugin as movesPlugin } from './plugin.js';
