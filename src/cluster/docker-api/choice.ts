import type { EngineHost } from '../engines/engines.js';

/** The host for a new container, with the reason. */
export interface HostChoice {
  readonly host: EngineHost;
  /** For users: a sentence without its beginning. */
  readonly why: string;
  /** The container gets the name back that it had on this host, even if other hosts have the same one. */
  readonly keepsName?: boolean;
}
