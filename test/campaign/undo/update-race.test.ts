/**
 * The race between the plugin and an update whose new container writes in its first millisecond.
 * `UPDATES=200` sets the number of updates of each kind, `BUSY=2` adds busy loops and a loop of `status`,
 * `VOLUMES=20` sets the number of volumes, and `POOL=safe` puts them into a replicated pool of three hosts.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { openebsOk } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { statusOf } from '../../support/product.js';
import { PoolLab, SMALL_POOL, typeOk, untilHealed } from '../../support/replicated-pool.js';
import { say } from '../../support/say.js';
import { inSnapshot } from '../../support/snapshots.js';
import { replaceOverApi, updatesOf } from '../../support/updates.js';

const UPDATES = Number(process.env['UPDATES'] ?? 10);
const BUSY = Number(process.env['BUSY'] ?? 0);
const VOLUMES = Number(process.env['VOLUMES'] ?? 2);
const POOL = process.env['POOL'] === 'safe' ? 'safe' : 'instant';
/** A few updates say little about a share. */
const MIN_TRUE_SHARE = UPDATES >= 100 ? 0.99 : 0.8;

const MIGRATE = 'echo $VERSION >/data/version';
const others = Array.from({ length: VOLUMES - 2 }, (_, index) => `other${String(index)}`);
const composeFile = {
  services: {
    // Its data is a volume at a path, for which Docker calls no driver.
    app: idleService({
      network_mode: 'bridge',
      environment: { VERSION: '${APP}' },
      command: ['sh', '-c', `${MIGRATE}; exec sleep 100000`],
      volumes: ['./data:/data'],
    }),
    db: idleService({
      // With the pipe open for writing too, a client that closes it does not end the loop.
      command: ['sh', '-c', `while read VERSION; do ${MIGRATE}; done <>/run/sql/pipe`],
      volumes: ['db:/data', '/run/sql:/run/sql', ...others.map((name) => `${name}:/${name}`)],
    }),
    client: idleService({
      network_mode: 'bridge',
      environment: { VERSION: '${CLIENT}' },
      command: ['sh', '-c', 'echo $$VERSION >/run/sql/pipe; exec sleep 100000'],
      volumes: ['/run/sql:/run/sql'],
    }),
  },
  volumes: Object.fromEntries(
    ['db', ...others].map((name) => [name, { driver: 'openebs', driver_opts: { size: '32M', pool: POOL } }]),
  ),
};

const lab = new PoolLab({ start: ({ name = '' }) => startApplicationHost(name) });
let host: LabHost;
let shop: Application;
let version = 0;

beforeAll(async () => {
  if (whyNoConda !== null) return;
  host = POOL === 'safe' ? await startWithReplicatedPool() : await startWithImagePool();
  shop = new Application(host, 'shop');
  const text = JSON.stringify(composeFile).replaceAll('echo $VERSION', () => 'echo $$VERSION');
  await shop.write({ 'compose.yaml': text, '.env': 'APP=0\nCLIENT=0\n' });
  await shop.run(`mkdir -p /run/sql; mkfifo /run/sql/pipe; docker compose up -d
    docker openebs project protect shop --yes -o backup=none --pool ${POOL} --convert ./data --exclude /run/sql -o size=32M -o failover=false`);
  for (let loop = 0; loop < BUSY; loop += 1) host.spawn('sh', ['-c', 'while :; do :; done']);
  if (BUSY > 0)
    host.spawn('sh', [
      '-c',
      'export DOCKER_CONFIG=/run/docker-config; while :; do docker openebs status >/dev/null; done',
    ]);
});

afterAll(() => lab.close());

async function startWithImagePool(): Promise<LabHost> {
  const only = await startApplicationHost('race');
  lab.hosts.push(only);
  await openebsOk(only, 'pool create instant --size 4G');
  return only;
}

async function startWithReplicatedPool(): Promise<LabHost> {
  await lab.form();
  await typeOk(lab.host(1), `docker openebs pool create safe --replicas 3 --size ${SMALL_POOL}`);
  await untilHealed(lab.host(1));
  return lab.host(1);
}

async function versionIn(snapshot: string): Promise<string> {
  if (POOL === 'instant') return inSnapshot(host, snapshot, 'cat version');
  const [volume = '', name = ''] = snapshot.split('@');
  const { id } = await statusOf(host, volume);
  // The initiator has Ceph's tool and a key. A clone would take longer than the update.
  const rbd = `docker exec openebs-initiator-${id} rbd -c /spec/secret --id openebs`;
  const image = `openebs/openebs-${id}`;
  return host.shellOk(`whole=$(${rbd} snap ls ${image} | grep -o ' ${name},[^ ]*' | tr -d ' ')
    ${rbd} export --no-progress "${image}@$whole" - >/var/lib/copy.img
    unshare -m sh -ec 'mount -o loop /var/lib/copy.img /mnt; cat /mnt/data/version'`);
}

const edit = (variable: string) => `sed -i 's/^${variable}=.*/${variable}=${String(version)}/' .env`;
const kinds = [
  ['compose up', 'shop_data', () => shop.run(`${edit('APP')}; docker compose up -d app`)],
  ['a service without a volume', 'shop_db', () => shop.run(`${edit('CLIENT')}; docker compose up -d client`)],
  ['down and up', 'shop_data', () => shop.run(`docker compose down; ${edit('APP')}; docker compose up -d`)],
  [
    'the fastest updater',
    'shop_data',
    () => replaceOverApi(host, 'shop-app-1', { Env: [`VERSION=${String(version)}`] }),
  ],
  [
    'compose run',
    'shop_data',
    () => shop.run(`${edit('APP')}; docker compose run --rm -T app sh -c '${MIGRATE}' </dev/null`),
  ],
] as const;

it.for(kinds)(
  'an update by %s has a true snapshot, or one that says that it is not',
  { timeout: UPDATES * 60_000 },
  async ([kind, volume, update], { skip }) => {
    if (whyNoConda !== null) skip(whyNoConda);
    const live = () => shop.inside(volume === 'shop_db' ? 'db' : 'app', 'cat /data/version');
    const results = { true: 0, late: 0, failed: 0 };
    for (let round = 0; round < UPDATES; round += 1) {
      const [before, last] = [await live(), (await updatesOf(host, 'shop')).at(-1)?.name];
      version += 1;
      await update();
      await waitFor('the new container has written', async () => (await live()) === String(version));
      const snapshot = (await updatesOf(host, 'shop')).at(-1);
      expect(snapshot?.name, 'the update has no snapshot').not.toBe(last);
      const { failure, isLate } = snapshot!.update!;
      if (failure !== undefined) say(failure);
      results[failure === undefined ? (isLate ? 'late' : 'true') : 'failed'] += 1;
      if (!isLate) expect(await versionIn(`${volume}@${snapshot!.name}`)).toBe(before);
    }
    say(`${kind}: ${JSON.stringify(results)}`);
    expect(results.true / UPDATES).toBeGreaterThanOrEqual(MIN_TRUE_SHARE);
  },
);
