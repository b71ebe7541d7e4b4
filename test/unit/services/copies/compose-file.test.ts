/** From a service as `docker compose config` prints it to that service in the Compose file of a copy. */
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import type { JsonObject } from '../../../../src/lib/json.js';
import { composeFileOf } from '../../../../src/services/copies/compose/file.js';
import { withNextVersion } from '../../../../src/services/copies/compose/next-version.js';
import type { CopyDeps } from '../../../../src/services/copies/deps.js';
import type { Origin } from '../../../../src/services/copies/origin.js';
import { planCopy } from '../../../../src/services/copies/plan.js';
import { choosePorts } from '../../../../src/services/copies/ports.js';
import type { CopyRecord } from '../../../../src/services/copies/record.js';
import type { Place } from '../../../../src/services/projects/front.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { realDisk } from '../../../fakes/real-disk.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

interface File {
  readonly services: Record<string, JsonObject>;
  readonly networks: Record<string, JsonObject>;
  readonly volumes: Record<string, JsonObject>;
}

let root: string;
beforeEach(() => {
  root = realpathSync(mkdtempSync(join(tmpdir(), 'copies-')));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
});

function write(file: string, content: string | Buffer): void {
  mkdirSync(dirname(join(root, file)), { recursive: true });
  writeFileSync(join(root, file), content);
}

const bind = (source: string, target: string) => ({ type: 'bind', source, target });
const placeOf = (source: string, more: Partial<Place>): Place => ({
  kind: 'directory',
  source,
  key: source,
  mounts: [],
  isLeftOut: false,
  stopsForBackup: false,
  ...more,
});

/** The project has the volume `shop_db`, and `shop_rows` at /srv/shop/rows. */
async function copyOf(
  services: Record<string, object>,
  more: Partial<Origin> = {},
  engineVersion = '28.0.0',
) {
  const engine = new MemoryEngine();
  engine.images.set('sha256:5', {});
  engine.tags.set('app:2', 'sha256:5');
  engine.imageFacts.set('sha256:5', { Config: { Env: ['PATH=/bin'], Volumes: { '/declared': {} } } });
  await engine.create(ctx, 'volumes', 'shared', {});
  const volumes = [
    { name: 'shop_db', id: '1', isMounted: true, spec: {} },
    { name: 'shop_rows', id: '2', isMounted: true, spec: {}, path: '/srv/shop/rows' },
  ];
  const present: Origin = {
    project: 'shop',
    source: 'now',
    directory: '/srv/shop',
    owner: undefined,
    containers: [],
    volumes,
    places: [],
    trees: new Map(),
    unprotected: [],
    ...more,
  };
  const origin = await withNextVersion(ctx, engine, present, {
    services: Object.fromEntries(
      Object.entries(services).map(([name, one]) => [name, { image: 'app:2', ...one }]),
    ),
    volumes: { db: { name: 'shop_db' }, shared: { name: 'shared' }, fresh: { name: 'shop_fresh' } },
    secrets: { key: { file: '/srv/shop/key' }, token: { content: 'secret' } },
  });
  const site = { id: 'abcd1234', name: 'staging', directory: '/srv/staging' };
  const deps = stub<CopyDeps>({ engine: asEngine(engine), userDisk: realDisk(root) });
  const mountpoints = ['/srv/shop/rows', '/srv/media/disk'];
  const plan = await planCopy(ctx, deps, origin, { ...site, engineVersion, mountpoints });
  const copy = stub<CopyRecord>({
    ...site,
    original: 'shop',
    source: 'now',
    ports: await choosePorts(origin, plan, []),
  });
  const text = await composeFileOf({
    copy,
    origin,
    plan,
    engineVersion,
    allowsNetwork: false,
    ownImage: 'own',
  });
  const file = parse(text) as File;
  const mounts = (file.services['web']?.['volumes'] as JsonObject[] | undefined) ?? [];
  const shown = mounts.map(
    (one) => `${String(one['source'])}:${String(one['target'])}${one['read_only'] ? ':ro' : ''}`,
  );
  return { file, plan, web: file.services['web'], mounts: shown.filter((one) => !one.endsWith('/declared')) };
}

it('keeps how a service runs', async () => {
  const settings = {
    entrypoint: [],
    command: ['serve', 'off'],
    user: '70',
    working_dir: '/app',
    init: true,
    read_only: true,
    restart: 'on-failure:3',
    tmpfs: ['/run:size=1m', '/tmp'],
    ulimits: { nofile: { soft: 64, hard: 128 } },
    healthcheck: { test: ['CMD', 'true'], interval: '0.5s', timeout: '90s', retries: 3 },
    post_start: [{ command: ['warm'] }],
  };
  const { web } = await copyOf({
    web: {
      ...settings,
      healthcheck: { ...settings.healthcheck, interval: '500ms', timeout: '1m30s' },
      environment: { PRICE: '$5', UNSET: null, PATH: '/bin' },
      deploy: { replicas: 2, resources: { limits: { memory: '1048576', cpus: 0.5 } } },
      post_start: [{ command: ['warm'], privileged: true }],
    },
  });
  const { entrypoint: _, ...kept } = settings;
  expect(web).toMatchObject({ ...kept, image: 'sha256:5', scale: 2, mem_limit: 1_048_576, cpus: 0.5 });
  expect([web?.['environment'], web?.['post_start']]).toEqual([{ PRICE: '$$5' }, settings.post_start]);
});

it.each<object>([
  {
    labels: { 'traefik.enable': 'true', 'openebs.failover': 'true' },
    environment: { VIRTUAL_HOST: 'shop.example' },
  },
  {
    extra_hosts: ['host=host-gateway'],
    dns: ['1.1.1.1'],
    external_links: ['proxy'],
    mac_address: '02:42:ac:11:65:43',
  },
  { networks: { proxy: { ipv4_address: '172.20.0.5' } }, logging: { driver: 'gelf' } },
  { network_mode: 'bridge', ipc: 'host', uts: 'host', userns_mode: 'host', cgroup_parent: '/' },
  { cap_add: ['NET_ADMIN'], security_opt: ['apparmor=unconfined'], device_cgroup_rules: ['b *:* rwm'] },
  { cap_add: ['SYS_TIME', 'CAP_SYS_TIME'] },
  { build: '.', develop: { watch: [] }, an_option_of_next_year: true },
])('drops %j', async (settings) => {
  expect((await copyOf({ web: settings })).file).toEqual((await copyOf({ web: {} })).file);
});

it.each<[string, object]>([
  ['it uses the network of its host', { network_mode: 'host' }],
  ['it uses the network of a container', { network_mode: 'container:vpn' }],
  ['it is privileged', { privileged: true }],
  ['it uses devices', { devices: [{ source: '/dev/dri' }] }],
  ['it uses devices', { deploy: { resources: { reservations: { devices: [{ count: 1 }] } } } }],
  ['it uses /var/run/docker.sock', { use_api_socket: true }],
  ['it mounts /var/run of its host', { volumes: [bind('/var/run', '/host')] }],
  ['its database in /srv/kept', { volumes: [bind('/srv/kept', '/data')] }],
])('leaves a service out if %s', async (why, settings) => {
  const places = [placeOf('/srv/kept', { database: 'PG_VERSION' })];
  const { file, plan } = await copyOf(
    {
      db: {},
      agent: { ...settings, depends_on: { db: { condition: 'service_healthy' } } },
      web: { depends_on: { agent: { condition: 'service_started' } } },
    },
    { places },
  );
  expect(plan.leftOut).toEqual([{ service: 'agent', why: expect.stringContaining(why) as string }]);
  expect(Object.keys(file.services)).toEqual(['db', 'web']);
  expect(file.services['web']?.['depends_on']).toEqual({ db: { condition: 'service_healthy' } });
});

it('has a network without a way out, and passes each port on from 127.0.0.1', async () => {
  const { file, web } = await copyOf({
    web: { container_name: 'shop-web', ports: [{ target: 80, published: '80' }] },
  });
  expect(file.networks['default']).toMatchObject({ internal: true });
  expect(web).not.toHaveProperty('ports');
  expect(web).not.toHaveProperty('container_name');
  expect(web?.['networks']).toEqual({ default: { aliases: ['shop-web'] } });
  expect(file.services['openebs-ports']).toMatchObject({
    ports: [expect.stringMatching(/^127\.0\.0\.1:(2\d{4}):\1$/)],
    command: [expect.stringMatching(/^2\d{4}=web:80$/)],
  });
});

it('writes only to its own places', async () => {
  write('srv/shop/settings/inner/file', 'small');
  write('srv/shop/key', 'key');
  write('srv/shop/.env', 'COMPOSE_PROJECT_NAME=shop');
  for (const file of ['film', 'disk/film']) write(`srv/media/${file}`, Buffer.alloc(2 ** 21));
  const named = ['db', 'shared', 'fresh'].map((source) => ({ type: 'volume', source, target: `/${source}` }));
  const paths = ['shop/rows', 'shop/settings', 'shop/settings/inner', 'shop/missing', 'shop/.env', 'media'];
  const { file, mounts, plan } = await copyOf({
    web: {
      volumes: [...named, ...paths.map((one) => bind(`/srv/${one}`, `/${one}`))],
      secrets: [{ source: 'key' }, { source: 'token' }],
    },
  });
  expect(mounts.map((one) => one.replace(/\/\d+-/, '/N-').replace(/empty-\d/, 'empty')).toSorted()).toEqual([
    './key:/run/secrets/key:ro',
    './missing:/shop/missing',
    './mounts/N-.env:/shop/.env',
    './mounts/N-token:/run/secrets/token:ro',
    './settings/inner:/shop/settings/inner',
    './settings:/shop/settings',
    '/srv/media/disk:/media/disk:ro',
    '/srv/media:/media:ro',
    'empty:/fresh',
    'shared:/shared:ro',
    'staging_db-abcd1234:/db',
    'staging_rows-abcd1234:/shop/rows',
  ]);
  expect(plan.readOnly.toSorted()).toEqual(['/srv/media', '/srv/media/disk', 'shared']);
  expect(file.volumes['staging_db-abcd1234']).toEqual({ external: true });
});

it.each([
  [{}, { mode: 0o444, uid: 0, gid: 0 }],
  [{ mode: '0555' }, { mode: 0o555, uid: 0, gid: 0 }],
  [
    { mode: 0o400, uid: '999', gid: '70' },
    { mode: 0o400, uid: 999, gid: 70 },
  ],
])('gives a secret without a file the rights %j', async (given, rights) => {
  const { plan } = await copyOf({ web: { secrets: [{ source: 'token', ...given }] } });
  expect(plan.trees).toMatchObject([{ items: [{ entry: rights }] }]);
});

it('does not get the sockets in the volume of another project', async () => {
  const volumes = [{ type: 'volume', source: 'shared', target: '/var/run/postgresql' }];
  expect((await copyOf({ web: { volumes } })).mounts).toEqual([expect.stringMatching(/^empty-/)]);
});

it('mounts a clone over a volume that lies inside of a read-only directory', async () => {
  write('srv/shop/large', Buffer.alloc(2 ** 21));
  const { mounts } = await copyOf({ web: { volumes: [bind('/srv/shop', '/app')] } });
  expect(mounts).toEqual(['/srv/shop:/app:ro', 'staging_rows-abcd1234:/app/rows']);
});

it('gives the engine no path through a link in its own files', async () => {
  write('srv/real/file', 'of the original');
  write('srv/shop/settings/file', 'small');
  symlinkSync('/srv/real', join(root, 'srv/shop/settings/link'));
  const volumes = [bind('/srv/shop/settings', '/settings'), bind('/srv/shop/settings/link', '/link')];
  expect((await copyOf({ web: { volumes } })).mounts).toEqual([
    './mounts/2-link:/link',
    './settings:/settings',
  ]);
});

it.each([
  ['26.0.0', []],
  ['25.0.5', ['web']],
])('mounts a part of a volume only if engine %s can do that safely', async (version, leftOut) => {
  const { plan, web } = await copyOf(
    { web: { volumes: [bind('/srv/shop/rows/dumps', '/dumps')] } },
    {},
    version,
  );
  expect(plan.leftOut.map(({ service }) => service)).toEqual(leftOut);
  if (web)
    expect(web['volumes']).toContainEqual(
      expect.objectContaining({ volume: { nocopy: true, subpath: 'dumps' } }),
    );
});

it('gives a new container the anonymous volume of its predecessor, as Compose does', async () => {
  const spec = { HostConfig: { Binds: ['shop_db:/declared', 'shop_rows:/dropped'] } };
  const containers = [stub<Origin['containers'][number]>({ service: 'web', spec })];
  expect((await copyOf({ web: {} }, { containers })).web?.['volumes']).toEqual([
    { type: 'volume', source: 'staging_db-abcd1234', target: '/declared' },
  ]);
});

it('leaves a service out that would reach a socket in a large directory', async () => {
  write('srv/big/run/large', Buffer.alloc(2 ** 21));
  const server = createServer().listen(join(root, 'srv/big/run/db'));
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const { plan } = await copyOf({ app: { image: 'app:2', volumes: [bind('/srv/big', '/big')] } });
  expect(plan.leftOut).toEqual([
    { service: 'app', why: 'it would reach the original through /srv/big/run/db' },
  ]);
});
