import type { LinkCalls } from '../../../cluster/link/link.js';
import type { ProjectDeps } from '../deps.js';
import type { Preflight } from '../preflight/preflight.js';
import type { ProjectHosts } from './project-hosts.js';

export interface SendingDeps extends Pick<
  ProjectDeps,
  'node' | 'engine' | 'files' | 'definitions' | 'records' | 'liveness' | 'operations' | 'events'
> {
  readonly hosts: ProjectHosts;
  readonly preflight: Preflight;
  readonly link: Pick<LinkCalls, 'request' | 'stream'>;
  /** Runs a call of the engine, during which the driver answers once that it does not have this volume. */
  readonly denyVolumeOnce: (name: string, call: () => Promise<void>) => Promise<void>;
  /** The setting CLUSTER_API of this host. */
  readonly sharesEngine: boolean;
}
