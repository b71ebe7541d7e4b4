/** Starts the stand-alone registrator with its metrics and health checks. */
import { readFile } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import { isDeepStrictEqual } from 'node:util';
import express from 'express';
import type { Ctx } from '../../context.js';
import { readInfo } from '../../docker/about-engine.js';
import { openEngine } from '../../docker/engine-call.js';
import { EventStream } from '../../docker/event-stream.js';
import { createEngineObjects } from '../../docker/objects.js';
import { AppError } from '../../errors.js';
import { retryUntilDone } from '../../lib/retry.js';
import { returnMemory } from '../../lib/return-memory.js';
import { listenBounded } from '../../lib/bounded-listener.js';
import { answerOnce, WaitingRoom } from '../../lib/waiting-room.js';
import type { Log } from '../../log.js';
import { createBackends } from '../backends/backend.js';
import { ConsulAgent } from '../backends/consul/agent.js';
import { type ConsulBackendOptions, ConsulBackend } from '../backends/consul/consul-backend.js';
import { matchGliderlabsServices } from '../backends/consul/registration.js';
import { EtcdBackend } from '../backends/etcd/etcd-backend.js';
import { followHostAddress, hostAddress } from '../host-address.js';
import { createMetrics, type Metrics } from '../metrics.js';
import type { NodeOfSubject } from '../policies/policy.js';
import { createPolicyDirectory } from '../policies/user-policies.js';
import { type PolicySources, Registrator, type RegistratorStats } from '../registrator.js';
import { createEtcdState } from '../../cluster/state/etcd/etcd-state.js';
import type { State } from '../../cluster/state/state.js';
import type { SettingName } from './setting-table.js';
import type { StandaloneSettings } from './settings.js';

export interface Running {
  readonly registrator: Registrator;
  readonly metrics: Metrics;
  /** Stops the registrator, and closes its connections. */
  close(): Promise<void>;
}

/** Where the registrator writes. Null: not configured. */
export interface Stores {
  readonly state: State | null;
  readonly agent: ConsulBackendOptions['agent'] | null;
  /** True: it writes no files either. */
  readonly isDryRun?: boolean;
}

/** Starts the registrator. First waits until the Docker engine answers, however long that takes. */
export async function startRegistrator(
  ctx: Ctx,
  settings: StandaloneSettings,
  { state, agent, isDryRun = false }: Stores,
): Promise<Running> {
  const { log } = ctx;
  const node = await identify(ctx, settings);
  const owner = `${node.id}.${settings.INSTANCE}`;
  const isFormer =
    settings.CONSUL_TAKE_OVER === 'yes'
      ? matchGliderlabsServices(node.hostname, (container) => registrator.mayRun(container))
      : undefined;
  const consul = agent && new ConsulBackend({ agent, owner, isFormer, log });
  const etcd = state && new EtcdBackend({ state, owner, log, leaseMs: settings.LEASE });
  const stream = new EventStream({ socketPath: settings.DOCKER_SOCKET, log });
  const metrics = createMetrics(() => ({
    registrator: registrator.stats(),
    stream: stream.stats(),
    healthy: registrator.stats().ready,
  }));
  stream.subscribe((item) => {
    metrics.event(item, Date.now());
  });
  const registrator: Registrator = new Registrator({
    log,
    node,
    stream,
    evaluated: metrics.evaluated,
    state: settings.POLICIES && state,
    backends: createBackends({ etcd, consul }, log),
    objects: createEngineObjects(settings.DOCKER_SOCKET),
    policies: policiesOf(settings),
    directory: directoryOf(settings, isDryRun),
    limits: { reconcileEveryMs: settings.RESYNC },
  });
  if (settings.ADDRESS === undefined)
    void followHostAddress(ctx, node.address, (address) => {
      registrator.changeAddress(address);
    });
  void returnMemory(ctx);
  log.info({ node: node.id, address: node.address, owner }, 'registrator started');
  return {
    registrator,
    metrics,
    async close(): Promise<void> {
      await registrator.close(settings.AT_STOP);
      stream.close();
      await state?.close();
    },
  };
}

function directoryOf({ RUN_DIR: path, INSTANCE: instance }: StandaloneSettings, isReadOnly: boolean) {
  return path === null ? undefined : { path, shown: path, instance, isReadOnly };
}

function policiesOf(settings: StandaloneSettings): PolicySources {
  const { POLICIES: defaults, POLICY_DIR: directory, SERVICES: options } = settings;
  const layout = settings.ETCD_ENDPOINTS.length === 0 ? { layout: 'consul' } : {};
  return {
    defaults: defaults ?? [],
    presets: { services: { ...layout, ...options } },
    directory: defaults && createPolicyDirectory(directory),
  };
}

async function identify(ctx: Ctx, settings: StandaloneSettings): Promise<NodeOfSubject> {
  const { id, hostname } = await retryUntilDone(ctx, 'get the ID of the Docker engine', () =>
    readInfo(ctx, openEngine(settings.DOCKER_SOCKET)),
  );
  return {
    id: settings.NODE_ID === '' ? id : settings.NODE_ID,
    hostname: settings.HOST_NAME === '' ? hostname : settings.HOST_NAME,
    address: settings.ADDRESS ?? hostAddress(),
  };
}

/**
 * Creates the clients for etcd and Consul, as far as the settings name them.
 * @throws AppError `invalid_argument` for a file that cannot be read
 */
export async function connectStores(settings: StandaloneSettings, log: Log): Promise<Stores> {
  return { state: await connectEtcd(settings, log), agent: await connectConsul(settings) };
}

async function connectEtcd(settings: StandaloneSettings, log: Log): Promise<State | null> {
  if (settings.ETCD_ENDPOINTS.length === 0) return null;
  const readTls = async () => {
    const [ca, certificate, key] = await readFiles(settings, [
      'ETCD_CA_FILE',
      'ETCD_CERT_FILE',
      'ETCD_KEY_FILE',
    ]);
    return ca && { ca, ...(certificate && { certificate }), ...(key && { key }) };
  };
  const readPassword = async () =>
    (await readFiles(settings, ['ETCD_PASSWORD_FILE']))[0]?.toString('utf8').trim() ?? '';
  let tls = await readTls();
  const username = settings.ETCD_USER;
  const auth = username !== undefined && { username, password: await readPassword(), reread: readPassword };
  const state = createEtcdState({
    endpoints: settings.ETCD_ENDPOINTS,
    log,
    ...(tls && { tls }),
    ...(auth && { auth }),
  });
  const renew = async () => {
    // One of the files may be missing while the user replaces them.
    const found = await readTls().catch(() => undefined);
    if (!found || isDeepStrictEqual(found, tls)) return;
    tls = found;
    state.renew(found);
    log.info('using the new certificates for etcd');
  };
  if (tls) setInterval(() => void renew(), REREAD_MS).unref();
  return state;
}

const REREAD_MS = 10_000;

async function connectConsul(settings: StandaloneSettings): Promise<ConsulAgent | null> {
  if (settings.CONSUL_ADDRESS === undefined) return null;
  const reread = async () => {
    const [ca, certificate, key, token] = await readFiles(settings, [
      'CONSUL_CA_FILE',
      'CONSUL_CERT_FILE',
      'CONSUL_KEY_FILE',
      'CONSUL_TOKEN_FILE',
    ]);
    return {
      token: token?.toString('utf8').trim() ?? settings.CONSUL_HTTP_TOKEN,
      tls: { ca, certificate, key },
    };
  };
  return new ConsulAgent({ address: settings.CONSUL_ADDRESS, ...(await reread()), reread });
}

function readFiles(
  settings: StandaloneSettings,
  names: readonly Extract<SettingName, `${string}_FILE`>[],
): Promise<(Buffer | undefined)[]> {
  return Promise.all(
    names.map(async (name) => {
      const file = settings[name];
      if (file === undefined) return undefined;
      return readFile(file).catch((cause: unknown) => {
        throw AppError.from(cause, 'invalid_argument', `cannot read ${file}, which is set in ${name}`);
      });
    }),
  );
}

/** This port needs no credentials, so the rate of requests is limited. */
const REQUESTS_PER_SECOND = 20;

/** Returns the running registrator, or null while it waits for the Docker engine. */
export type Current = () => Running | null;

/**
 * Serves the metrics and the health checks. Rejects with the error of the kernel if the address is not
 * available.
 */
export async function serveHttp(
  { host, port }: { readonly host: string; readonly port: number },
  current: Current,
  log: Log,
): Promise<Server> {
  const server = createServer(answerOnce(router(current)));
  new WaitingRoom(server, { admissionsPerSecond: REQUESTS_PER_SECOND });
  // Later errors concern single connections, for example if there are no more file descriptors.
  server.on('error', () => undefined);
  await listenBounded(server, { host, port });
  log.info({ host, port }, 'serving metrics and health checks');
  return server;
}

/** Why the registrator is not ready. Undefined: it is. */
function whyNotReady(stats: RegistratorStats | undefined): string | undefined {
  if (stats?.ready !== true) return 'not everything is registered yet';
  const notRunning = stats.policies.find(({ running }) => !running);
  if (notRunning) return `${notRunning.name}: ${notRunning.problem ?? ''}`;
  return Object.values(stats.backends).find(({ failure }) => failure !== undefined)?.failure;
}

function router(current: Current) {
  const app = express();
  app.disable('x-powered-by').disable('etag');
  // Healthy as long as the process answers: a restart would not help if etcd, Consul or the Docker engine is
  // unavailable.
  app.get('/healthz', (_request, response) => {
    response.type('text').send('ok\n');
  });
  app.get('/readyz', (_request, response) => {
    const reason = whyNotReady(current()?.registrator.stats());
    response
      .status(reason === undefined ? 200 : 503)
      .type('text')
      .send(`${reason ?? 'ready'}\n`);
  });
  app.get('/v1/registry', (_request, response) => {
    response.json(current()?.registrator.stats() ?? { ready: false });
  });
  app.get('/metrics', async (_request, response) => {
    const running = current();
    if (!running) response.status(503).type('text').send('not started yet: waiting for the Docker engine\n');
    else response.set('content-type', running.metrics.contentType).send(await running.metrics.text());
  });
  return app;
}
