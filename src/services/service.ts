/** What a service gives to the rest of the program. README.md in this folder shows how to add one. */
import type { AdminRoute } from '../admin/route.js';
import type { HasStatus } from '../admin/status/documents.js';
import type { CliExtension } from '../cli/extension.js';
import type { Setting } from '../config/config.js';
import type { Ctx } from '../context.js';
import type { StreamItem } from '../docker/docker-event.js';
import type { CodeList } from '../lib/finding-codes.js';
import type { OperationKind } from '../operations/operation.js';
import type { Schedule } from '../operations/schedules.js';
import type { MetricGroup } from '../registrator/metric-group.js';
import type { Core } from './core.js';
import type { VolumeExtension } from '../volumes/extensions.js';
import type { ClusterExtension } from '../cluster/extension.js';

/**
 * What the index.ts of a service exports. That file imports only types, and each part is loaded when it is
 * needed: the command must start within 0.1 s, and the plugin must listen before it loads any package.
 */
export interface Service {
  /** The name of its folder. */
  readonly name: string;
  /** The build adds them to config.json. An invalid value makes `docker plugin enable` fail. */
  readonly settings?: () => Promise<{ readonly settings: readonly Setting<unknown>[] }>;
  /** The codes of its findings. The docs are generated from them. */
  readonly codes?: () => Promise<{ readonly codes: CodeList }>;
  readonly plugin: () => Promise<{ readonly plugin: ServicePlugin }>;
  /** The only part that is bundled into the command. */
  readonly cli?: () => Promise<{ readonly cli: CliExtension }>;
}

/** The part of a service that runs in the plugin. `Api` is what it offers to the services after it. */
export interface ServicePlugin<Api = unknown> extends HasStatus {
  /** Its options and fields of volumes, and its rules for requests about them. */
  readonly volumes?: VolumeExtension;
  /** What the cluster does with its keys in shared state. */
  readonly cluster?: ClusterExtension;
  /** The names of its files and directories in `paths.state`. The plugin keeps them owned by root. */
  readonly files?: readonly string[];
  /** Each scrape reads them from the running service. */
  readonly metrics?: readonly MetricGroup<Api>[];
  /** Builds the service. Its background work ends when `ctx.signal` aborts. */
  start(ctx: Ctx, core: Core, apiOf: ApiOf): RunningService<Api>;
}

/** Returns the API of a service that comes earlier in list.ts. */
export type ApiOf = <Api>(plugin: ServicePlugin<Api>) => Api;

export interface RunningService<Api = unknown> {
  readonly api: Api;
  readonly kinds?: readonly OperationKind[];
  readonly routes?: readonly AdminRoute[];
  readonly schedules?: readonly Schedule[];
  readonly tasks?: readonly ServiceTask[];
  /** Returns what is wrong on this host, by the name under which `docker openebs status` shows it. */
  problems?(): Readonly<Record<string, string>>;
  onDockerEvent?(item: StreamItem): void;
  /** Runs after the signal has aborted, while shared state is still open. */
  close?(): Promise<void>;
}

/** A regular repair. While it fails, this host reports a problem with its name. */
export interface ServiceTask {
  readonly name: string;
  /** It runs with these tasks of the core (app/background/pace.ts). */
  readonly pace: 'repairs' | 'searches';
  readonly run: (ctx: Ctx) => Promise<void>;
}
