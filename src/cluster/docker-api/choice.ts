import type { EngineHost } from '../engines/engines.js';

/** The host for a new container, with the reason. */
export interface HostChoice {
  readonly host: EngineHost;
  /** The reason for users, as a clause such as "project shop is there". */
  readonly why: string;
  /** The container gets the name back that it had on this host, even if other hosts have the same one. */
  readonly keepsName?: boolean;
}
