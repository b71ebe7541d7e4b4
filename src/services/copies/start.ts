/**
 * Starts a copy without Compose, for work that no command waits for. It is the counterpart of
 * compose/file.ts: both only translate the plan, and decide nothing about the isolation. It opens no port.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { DEPENDS_ON_LABEL, PROJECT_LABEL } from '../../docker/container-labels.js';
import { hasHealthCheck } from '../../docker/container-spec.js';
import { startContainers } from '../../docker/lifecycle.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import type { ContainerSpec } from '../../docker/shapes.js';
import { awaitStartup } from '../../docker/startup.js';
import { AppError } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import { failPoint } from '../../lib/fail-points.js';
import type { JsonObject } from '../../lib/json.js';
import { closeBridges } from './containers.js';
import type { CopyDeps } from './deps.js';
import { confined, networkingOf, NO_OUTER_DNS } from './isolation/confinement.js';
import { isolatingOptions } from './isolation/network.js';
import type { CopyMount } from './isolation/stand-ins.js';
import type { Origin } from './origin.js';
import type { CopyPlan, CopyService } from './plan.js';
import { COPY_LABEL, type CopyRecord } from './record.js';

export interface PlannedCopy {
  readonly copy: Pick<CopyRecord, 'id' | 'name'>;
  readonly origin: Origin;
  readonly plan: CopyPlan;
}

/** How the services of a copy have come up. */
export interface Verdict {
  readonly healthy: readonly string[];
  /** They run or have ended, and have no health check. */
  readonly unchecked: readonly string[];
  /** A clause, such as `service web is unhealthy`. */
  readonly failure?: string;
}

const HEALTH_MS = 15 * 60_000;

/** Creates and starts the containers, and waits until they work or one has failed. */
export async function startAndCheck(ctx: Ctx, deps: CopyDeps, planned: PlannedCopy): Promise<Verdict> {
  const { engine, settleMs } = deps;
  const containers = containersOf(planned);
  await createNetwork(ctx, deps, planned);
  for (const { name, spec } of containers) await engine.create(ctx, 'containers', name, spec);
  await failPoint('after a copy has got its containers');
  const limited = withDeadline(ctx, HEALTH_MS);
  try {
    await startContainers(limited, engine, containers);
    const names = containers.map(({ name }) => name);
    const { ended, failed, unchecked } = await awaitStartup(limited, engine, names, settleMs);
    for (const { name, service, spec } of containers) {
      const fault =
        ended.includes(name) && hasHealthCheck(spec)
          ? 'has exited before its health check passed'
          : failed.find((one) => one.name === name)?.fault;
      if (fault !== undefined) return failing(`service ${service} ${fault}`);
    }
    const hasNoCheck = ({ name }: SavedContainer) => ended.includes(name) || unchecked.includes(name);
    return {
      healthy: servicesOf(containers.filter((one) => !hasNoCheck(one))),
      unchecked: servicesOf(containers.filter(hasNoCheck)),
    };
  } catch (reason) {
    ctx.signal.throwIfAborted();
    const late = `the health checks have not passed within ${formatDuration(HEALTH_MS)}`;
    return failing(limited.signal.aborted ? late : AppError.from(reason).message);
  }
}

function failing(failure: string): Verdict {
  return { healthy: [], unchecked: [], failure };
}

function servicesOf(containers: readonly SavedContainer[]): string[] {
  return [...new Set(containers.map(({ service }) => service))];
}

/** @throws `conflict` if the host cannot be closed to it */
async function createNetwork(ctx: Ctx, deps: CopyDeps, planned: PlannedCopy): Promise<void> {
  const { engine } = deps;
  await engine.create(ctx, 'networks', networkNameOf(planned), {
    Driver: 'bridge',
    Internal: true,
    EnableIPv6: false,
    CheckDuplicate: true,
    Options: isolatingOptions((await engine.info(ctx)).version),
    Labels: labelsOf(planned),
  });
  await closeBridges(ctx, deps);
}

/** Returns the containers of a copy, each with the request that creates it. They contain secrets. */
export function containersOf(planned: PlannedCopy): SavedContainer[] {
  return planned.plan.services.flatMap((service) =>
    Array.from({ length: service.count }, (_, index) => {
      const name = containerNameOf(planned, service.container, index + 1);
      return { ...service.container, id: name, name, spec: specOf(planned, service) };
    }),
  );
}

function specOf(planned: PlannedCopy, { container, mounts }: CopyService): ContainerSpec {
  const spec = confined(container);
  const { HostConfig, NetworkingConfig } = networkSettingsOf(planned, container);
  const isOwnPath = ({ kind }: CopyMount) => kind === 'files' || kind === 'restored';
  const others = mounts.filter((one) => !isOwnPath(one)).map((one) => mountOf(planned, one));
  return {
    ...spec,
    Labels: {
      ...spec.Labels,
      ...labelsOf(planned),
      [DEPENDS_ON_LABEL]: container.spec.Labels?.[DEPENDS_ON_LABEL] ?? '',
    },
    StopTimeout: 1,
    NetworkingConfig,
    HostConfig: {
      ...spec.HostConfig,
      ...HostConfig,
      // With the option `z`, the engine labels a path for SELinux. Only `Binds` can have it.
      Binds: mounts
        .filter(isOwnPath)
        .map(({ isReadOnly, source, target }) => `${source}:${target}:${isReadOnly ? 'ro' : 'rw'},z`),
      Mounts: [...others, ...(spec.HostConfig?.Mounts ?? [])],
      // Many applications exit until their database answers.
      RestartPolicy: { Name: 'on-failure' },
    },
  };
}

function networkSettingsOf(planned: PlannedCopy, container: SavedContainer): ContainerSpec {
  const networking = networkingOf(container, planned.origin.containers);
  if (networking === 'none') return { HostConfig: { NetworkMode: 'none' } };
  if ('owner' in networking)
    return { HostConfig: { NetworkMode: `container:${containerNameOf(planned, networking.owner, 1)}` } };
  const network = networkNameOf(planned);
  const Aliases = [container.service, ...networking.aliases].filter((alias) => alias !== '');
  return {
    HostConfig: { NetworkMode: network, Dns: NO_OUTER_DNS },
    NetworkingConfig: { EndpointsConfig: { [network]: { Aliases } } },
  };
}

function mountOf(planned: PlannedCopy, mount: CopyMount): JsonObject {
  const { isReadOnly: ReadOnly, kind, source, subpath: Subpath, target: Target, wasBind } = mount;
  if (kind === 'original path') return { Type: 'bind', Source: source, Target, ReadOnly };
  const volume = { Type: 'volume', Target, ReadOnly };
  if (kind === 'empty')
    return {
      ...volume,
      Source: `${planned.copy.name}_${source}`,
      VolumeOptions: { Labels: labelsOf(planned) },
    };
  const NoCopy = wasBind === true || kind === 'original volume';
  return { ...volume, Source: source, VolumeOptions: { NoCopy, Subpath } };
}

/** An image that Compose has built has the label of the original project. */
function labelsOf({ copy }: PlannedCopy): Record<string, string> {
  return { [PROJECT_LABEL]: copy.name, [COPY_LABEL]: copy.id };
}

function networkNameOf({ copy }: PlannedCopy): string {
  return `${copy.name}_default`;
}

function containerNameOf({ copy }: PlannedCopy, { service }: SavedContainer, number: number): string {
  return `${copy.name}-${service.replaceAll(/[^\w.-]/g, '-')}-${String(number)}`;
}
