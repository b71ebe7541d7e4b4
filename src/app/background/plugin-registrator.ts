/**
 * Runs the registrator in the plugin. Policies decide which objects of this host it registers in etcd and
 * Consul.
 */
import { readSettingFile } from '../../config/setting-file.js';
import type { BuiltInName } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { EventStream } from '../../docker/event-stream.js';
import { createEngineObjects } from '../../docker/objects.js';
import { isLoopback } from '../../lib/addresses.js';
import { retryUntilDone } from '../../lib/retry.js';
import { createBackends, type RegistryBackend } from '../../registrator/backends/backend.js';
import { ConsulAgent } from '../../registrator/backends/consul/agent.js';
import { ConsulBackend } from '../../registrator/backends/consul/consul-backend.js';
import { type IsFormer, matchGliderlabsServices } from '../../registrator/backends/consul/registration.js';
import { EtcdBackend } from '../../registrator/backends/etcd/etcd-backend.js';
import type { PolicyCall } from '../../registrator/evaluation.js';
import { followHostAddress, hostAddress } from '../../registrator/host-address.js';
import { createPolicyDirectory } from '../../registrator/policies/user-policies.js';
import { Registrator, type RegistratorStats } from '../../registrator/registrator.js';
import { withTargetFacts } from './target-facts.js';
import type { Host } from '../host.js';
import type { BackgroundParts } from './parts.js';

/** Where the registrator gets Docker's events, and whom it tells about each call of a policy. */
export interface RegistratorEvents {
  readonly stream: EventStream;
  readonly evaluated: (evaluation: PolicyCall) => void;
}

/** The registrator of the plugin, which may still be starting. */
export interface PluginRegistrator {
  /**
   * Returns its state. That is null until the engine has answered for the first time, and if the registrator
   * is turned off.
   */
  stats(): RegistratorStats | null;
  close(): Promise<void>;
}

/** Starts the registrator in the background, unless the setting POLICIES turns it off. */
export function startPluginRegistrator(
  ctx: Ctx,
  parts: BackgroundParts,
  events: RegistratorEvents,
): PluginRegistrator {
  const { defaults } = parts.host.config.policies;
  let running: Registrator | null = null;
  const starting =
    defaults &&
    retryUntilDone(ctx, 'start the registrator', async () => {
      running = await start(ctx, parts, events, defaults);
    }).catch(() => undefined);
  return {
    stats: (): RegistratorStats | null => running?.stats() ?? null,
    async close(): Promise<void> {
      await starting;
      await running?.close(parts.host.config.registry.closeMode);
    },
  };
}

async function start(
  ctx: Ctx,
  parts: BackgroundParts,
  { stream, evaluated }: RegistratorEvents,
  defaults: readonly BuiltInName[],
): Promise<Registrator> {
  const { config, engine, identity, paths, roles } = parts.host;
  const { state } = parts.cluster;
  const { hostname } = await engine.info(ctx);
  // Prefers the address that this host advertises to its cluster: TARGET_ADDRESS may be in a network for
  // volumes only, or loopback on a single host.
  const forVolumes = isLoopback(config.targetAddress) ? null : config.targetAddress;
  const given = parts.host.shared.cluster?.membership().advertise ?? forVolumes;
  const address = given ?? hostAddress();
  const isFormer = config.consul.takesOver
    ? matchGliderlabsServices(hostname, (container) => registrator.mayRun(container))
    : undefined;
  const consul = await connectConsul(parts.host, ctx, isFormer);
  const etcd = new EtcdBackend({ state, owner: identity.node, log: ctx.log });
  const vsms = withTargetFacts(createEngineObjects(paths.view(config.dockerSocket)), roles);
  const { directory } = config.policies;
  const registrator: Registrator = new Registrator({
    state,
    stream,
    objects: vsms.objects,
    node: { id: identity.node, hostname, address },
    backends: createBackends({ etcd, consul }, ctx.log),
    policies: {
      defaults,
      // Without etcd, other programs can read registrations only at Consul, so the policy `services`
      // registers there.
      ...(config.cluster === 'none' && consul !== null && { presets: { services: { layout: 'consul' } } }),
      directory: createPolicyDirectory(paths.view(directory), directory),
    },
    directory: { path: paths.view(paths.run), shown: paths.run, instance: 'plugin' },
    log: ctx.log,
    evaluated,
  });
  if (given === null)
    void followHostAddress(ctx, address, (newAddress) => {
      registrator.changeAddress(newAddress);
    });
  void vsms.follow(ctx, (id) => {
    registrator.inspectAgain('container', id);
  });
  return registrator;
}

async function connectConsul(
  { config: { consul }, identity, paths }: Host,
  { log }: Ctx,
  isFormer: IsFormer | undefined,
): Promise<RegistryBackend | null> {
  if (consul.address === undefined) return null;
  const files = [consul.caFile, consul.certFile, consul.keyFile, consul.tokenFile];
  const reread = async () => {
    const [ca, certificate, key, token] = await Promise.all(
      files.map((file) => readSettingFile(paths, file)),
    );
    return { token: token?.toString('utf8').trim(), tls: { ca, certificate, key } };
  };
  const agent = new ConsulAgent({ address: consul.address, ...(await reread()), reread });
  return new ConsulBackend({ agent, owner: identity.node, isFormer, log });
}
