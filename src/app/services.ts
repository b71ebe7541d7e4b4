/** Starts the listed services, and combines what they provide. */
import type { AdminRoute } from '../admin/route.js';
import type { Ctx } from '../context.js';
import type { StreamItem } from '../docker/docker-event.js';
import { AppError } from '../errors.js';
import type { OperationKind } from '../operations/operation.js';
import { startSchedules } from '../operations/schedules.js';
import { type MetricGroup, readingFrom } from '../registrator/metric-group.js';
import type { Core } from '../services/core.js';
import type { RunningService, ServicePlugin, ServiceTask } from '../services/service.js';

/** All running services as one. `RunningService` describes the members. */
export interface Services {
  readonly plugins: readonly ServicePlugin[];
  readonly kinds: readonly OperationKind[];
  readonly tasks: readonly ServiceTask[];
  readonly metrics: readonly MetricGroup<unknown>[];
  readonly routes: readonly AdminRoute[];
  problems(): Readonly<Record<string, string>>;
  onDockerEvent(item: StreamItem): void;
  close(): Promise<void>;
}

/** Starts the services in their order. They run until the signal aborts. */
export function startServices(ctx: Ctx, core: Core, plugins: readonly ServicePlugin[]): Services {
  const started = new Map<ServicePlugin, RunningService>();
  function apiOf<Api>(plugin: ServicePlugin<Api>): Api {
    const service = started.get(plugin);
    if (service === undefined)
      throw new AppError('internal', 'a service needs one that is not before it in services/list.ts');
    // The cast: this plugin has returned that service.
    return service.api as Api;
  }
  for (const plugin of plugins) started.set(plugin, plugin.start(ctx, core, apiOf));
  const all = [...started.values()];
  const schedules = all.flatMap((service) => service.schedules ?? []);
  startSchedules(ctx, core, schedules);
  return {
    plugins,
    kinds: all.flatMap((service) => service.kinds ?? []),
    tasks: all.flatMap((service) => service.tasks ?? []),
    metrics: plugins.flatMap((plugin) =>
      (plugin.metrics ?? []).map((group) => readingFrom(apiOf(plugin), group)),
    ),
    routes: all.flatMap((service) => service.routes ?? []),
    problems: () => Object.fromEntries(all.flatMap((service) => Object.entries(service.problems?.() ?? {}))),
    onDockerEvent(item) {
      for (const service of all) service.onDockerEvent?.(item);
    },
    async close() {
      await Promise.all(all.map(async (service) => service.close?.()));
    },
  };
}
