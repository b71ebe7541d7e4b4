/**
 * The answers that exist only for the admin socket. Most routes answer with a type of the part behind them.
 */
import type { ErrorCode } from '../errors.js';

export type * from './messages/cluster.js';
export type * from './messages/events.js';
export type * from './messages/health.js';
export type * from './messages/nodes.js';
export type * from './messages/operations.js';
export type * from './messages/registry.js';
export type * from './messages/volumes.js';

/** Body of every answer with status 400 or higher. */
export interface ErrorMessage {
  /**
   * `unknown_route` means that this version of the plugin does not know the request. `needs_root` comes from
   * the read-only socket.
   */
  readonly error: { readonly code: ErrorCode | 'unknown_route' | 'needs_root'; readonly message: string };
}
