/** Runs the registrator in the plugin. Policies decide which objects of this host it registers in etcd and Consul. */
import type { Config } from '../config/config.js';
import { readSettingFile } from '../config/setting-file.js';
import type { BuiltInName } from '../config/values.js';
import { type Ctx, withDeadline } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import type { RoleObservation } from '../dataplane/roles/role-client.js';
import type { EventStream } from '../docker/event-stream.js';
import type { Engine } from '../docker/engine.js';
import { createEngineObjects, type EngineObjects, type Inspected } from '../docker/objects.js';
import { hostPort, isLoopback } from '../lib/addresses.js';
import { isOwnContainer, labelsOf, NAME_LABEL, ROLE_LABEL } from '../lib/container-labels.js';
import { asText } from '../lib/json.js';
import { sleepToBeat } from '../lib/sleep.js';
import { retryUntilDone } from '../lib/retry.js';
import { createBackends, type RegistryBackend } from '../registrator/backends/backend.js';
import { ConsulAgent } from '../registrator/backends/consul/agent.js';
import { ConsulBackend } from '../registrator/backends/consul/consul-backend.js';
import { type IsFormer, matchGliderlabsServices } from '../registrator/backends/consul/registration.js';
import { EtcdBackend } from '../registrator/backends/etcd/etcd-backend.js';
import type { PolicyCall } from '../registrator/evaluation.js';
import { followHostAddress, hostAddress } from '../registrator/host-address.js';
import { VSM, type VsmFacts } from '../registrator/policies/built-in/vsm.js';
import { createPolicyDirectory } from '../registrator/policies/user-policies.js';
import { Registrator, type RegistratorStats } from '../registrator/registrator.js';
import type { NodeIdentity } from '../startup/node-identity.js';
import type { SharedState } from '../startup/shared-state.js';
import type { State } from '../state/state.js';

export interface PluginRegistratorDeps {
  readonly config: Config;
  readonly engine: Pick<Engine, 'info'>;
  readonly identity: NodeIdentity;
  readonly state: State;
  readonly stream: Pick<EventStream, 'subscribe'>;
  readonly paths: HostPaths;
  readonly roles: Pick<RoleContainers, 'observe' | 'isAsleep'>;
  readonly shared: Pick<SharedState, 'cluster'>;
  readonly evaluated: (evaluation: PolicyCall) => void;
}

export function startPluginRegistrator(ctx: Ctx, deps: PluginRegistratorDeps) {
  const { defaults } = deps.config.policies;
  let running: Registrator | null = null;
  const starting =
    defaults &&
    retryUntilDone(ctx, 'start the registrator', async () => {
      running = await start(ctx, deps, defaults);
    }).catch(() => undefined);
  return {
    /** Null until the engine has answered for the first time, and if the registrator is turned off. */
    stats: (): RegistratorStats | null => running?.stats() ?? null,
    async close(): Promise<void> {
      await starting;
      await running?.close(deps.config.registry.closeMode);
    },
  };
}

async function start(
  ctx: Ctx,
  deps: PluginRegistratorDeps,
  defaults: readonly BuiltInName[],
): Promise<Registrator> {
  const { config, engine, identity, state, stream, paths, roles, evaluated } = deps;
  const { hostname } = await engine.info(ctx);
  // Prefers the address that this host advertises to its cluster: TARGET_ADDRESS may be in a network for volumes only, or
  // loopback on a single host.
  const forVolumes = isLoopback(config.targetAddress) ? null : config.targetAddress;
  const given = deps.shared.cluster?.membership().advertise ?? forVolumes;
  const address = given ?? hostAddress();
  const isFormer = config.consul.takesOver
    ? matchGliderlabsServices(hostname, (container) => registrator.mayRun(container))
    : undefined;
  const consul = await connectConsul(deps, ctx, isFormer);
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
      // Without etcd, other programs can read registrations only at Consul, so the policy `services` registers there.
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
  { config: { consul }, identity, paths }: PluginRegistratorDeps,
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

export type TargetFacts = ReturnType<typeof withTargetFacts>;

interface Target {
  readonly name: string;
  /** From its last answer; null: it has not answered yet. */
  facts: VsmFacts | null;
  failures: number;
  /** The facts in the last result of `inspect`, as JSON. */
  lastInspected: string;
}

const POLL_MS = 5_000;
const TIMEOUT_MS = 2_000;
/** A target counts as down after this number of polls without an answer. */
const MAX_FAILURES = 3;

/** Adds the state of each target to the inspections of the engine, which does not know it. No event tells of a change. */
export function withTargetFacts(objects: EngineObjects, roles: PluginRegistratorDeps['roles']) {
  const targets = new Map<string, Target>();

  async function poll(ctx: Ctx, target: Target): Promise<string> {
    const observed = await roles.observe(withDeadline(ctx, TIMEOUT_MS), target.name).catch(() => null);
    target.failures = observed ? 0 : target.failures + 1;
    if (observed) target.facts = factsOf(observed, target.name, await roles.isAsleep(target.name));
    else if (target.facts && target.failures === MAX_FAILURES && target.facts.state !== 'down') {
      const error = 'the container that serves the volume does not answer';
      target.facts = { ...target.facts, state: 'down', error };
    }
    return JSON.stringify(target.facts);
  }

  /** The engine's objects. The inspection of a target also contains its `VsmFacts`. */
  const withFacts: EngineObjects = {
    ...objects,
    async inspect(ctx, kind, id) {
      const inspected = await objects.inspect(ctx, kind, id);
      const name = kind === 'container' && inspected ? targetNameOf(inspected) : null;
      if (!inspected || name === null) {
        if (kind === 'container') targets.delete(id);
        return inspected;
      }
      const target = targets.get(id) ?? { name, facts: null, failures: 0, lastInspected: '' };
      target.lastInspected = await poll(ctx, target);
      targets.set(id, target);
      return target.facts ? { ...inspected, [VSM]: target.facts } : inspected;
    },
  };
  return {
    objects: withFacts,
    /** Calls `changed` for each target whose facts have changed, until ctx.signal aborts. Never rejects. */
    async follow(ctx: Ctx, changed: (containerId: string) => void): Promise<void> {
      while (!ctx.signal.aborted) {
        // Docker's event tells when a target wakes.
        for (const [id, target] of targets)
          if (target.facts?.state !== 'asleep' && (await poll(ctx, target)) !== target.lastInspected)
            changed(id);
        await sleepToBeat(POLL_MS, ctx.signal);
      }
    },
  };
}

function targetNameOf(inspected: Inspected): string | null {
  const labels = labelsOf(inspected);
  return isOwnContainer(inspected) && labels[ROLE_LABEL] === 'target' ? asText(labels[NAME_LABEL]) : null;
}

/** Null if the plugin has no directory for the target. */
function factsOf(
  { present, settings, status }: RoleObservation,
  name: string,
  isAsleep: boolean,
): VsmFacts | null {
  if (!present) return null;
  const setting = (key: string) => settings.get(key) ?? '';
  return {
    volumeId: setting('volume') || name,
    iqn: setting('iqn'),
    portal: hostPort(setting('address'), Number(setting('port'))),
    sizeBytes: Number(setting('size')),
    state: status?.state ?? (isAsleep ? 'asleep' : 'down'),
    error: status?.error ?? '',
    initiators: (status?.initiators ?? []).toSorted(),
  };
}
