import type { Ctx } from '../../context.js';
import type { Volumes } from '../../volumes/build.js';
import type { ClusterState } from '../cluster-state.js';
import type { Host, PluginProcess } from '../host.js';
import type { Suspensions } from '../../operations/suspension/suspensions.js';
import type { Services } from '../services.js';
import type { Core } from '../../services/core.js';

/** What the start has opened and built before the background tasks. */
export interface BackgroundParts {
  readonly plugin: PluginProcess;
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly volumes: Volumes;
  readonly core: Core;
  readonly services: Services;
  readonly suspensions: Suspensions;
  readonly takeOverFromLostHosts: (ctx: Ctx) => Promise<string[]>;
}
