/**
 * Measures how long `project protect` stops a quiet project of three services, and what it adds to an update.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../support/cli.js';
import { ComposeProject } from '../support/compose-project.js';
import { sleep } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume, inside, NO_TRASH, startIdle, startProductHost } from '../support/product.js';
import { makeSharingPool, takeSnapshot } from '../support/snapshots.js';
import { updatesOf } from '../support/updates.js';
import { atMost, hasLongFigures, median, report, sized, timedMs } from './table.js';

const SERVICES = ['db', 'cache', 'web'];
let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'protect-bench', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant', '20G');
});

afterAll(async () => {
  await host.close();
  report('protect');
});

interface ContainerEvent {
  readonly Action: string;
  readonly timeNano: number;
  readonly Actor: { readonly Attributes: Readonly<Record<string, string>> };
}

/** Runs a script, and returns the starts and kills of containers meanwhile. The engine keeps too few. */
async function eventsDuring(shop: ComposeProject, script: string): Promise<ContainerEvent[]> {
  await shop.run(`
    docker events --since $(date +%s.%N) -f event=start -f event=kill --format '{{json .}}' >../events &
    trap "kill $!" EXIT
    ${script}`);
  return shop
    .read('../events')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as ContainerEvent);
}

/** The plugin finishes its bookkeeping after an update, which must not slow the next measurement down. */
const PAUSE_MS = sized(4000, 0);

test.each(['directories', 'volumes'])('measures the update of one service with %s', async (kind) => {
  const prefix = kind === 'directories' ? './' : '';
  const open = async (project: string) => {
    const shop = new ComposeProject(host, project);
    const serviceOf = (name: string) => ({
      image: 'lab',
      stop_signal: 'SIGKILL',
      environment: name === 'web' ? ['VERSION=${VERSION}'] : [],
      volumes: [`${prefix}${name}:/data`],
    });
    shop.write('docker-compose.yml', {
      services: Object.fromEntries(SERVICES.map((name) => [name, serviceOf(name)])),
      volumes: Object.fromEntries(prefix === '' ? SERVICES.map((name) => [name, {}]) : []),
    });
    const compose =
      (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
    const update = (version: number) => {
      shop.write('.env', `COMPOSE_PROJECT_NAME=${project}\nVERSION=${String(version)}\n`);
      return timedMs(() => shop.run(`${compose} up -d`));
    };
    await shop.run('mount --bind .. ..');
    await update(0);
    return { shop, update, times: new Array<number>(), stop: () => shop.run(`${compose} stop`) };
  };
  const [plain, guarded] = [await open(`plain-${kind}`), await open(`protected-${kind}`)];
  const converted = prefix === '' ? '' : SERVICES.map((name) => `--convert ./${name}`).join(' ');
  await guarded.shop.run(`docker openebs project protect --yes -o pool=instant -o backup=none ${converted}`);
  for (let version = 1; version <= sized(5, 1); version += 1)
    for (const { times, update } of [plain, guarded]) {
      await sleep(PAUSE_MS);
      times.push(await update(version));
    }
  expect((await updatesOf(host, `protected-${kind}`)).at(-1)).toMatchObject({
    update: { services: ['web'] },
  });
  atMost(`update of a protected project with ${kind}`, median(guarded.times), {
    unit: 'ms',
    goal: median(plain.times) + 500,
    yardstick: `without the plugin, ${median(plain.times).toFixed(0)} ms, plus 0.5 s`,
  });
  await Promise.all([plain.stop(), guarded.stop()]);
});

test.each([
  { count: 6, kind: 'local volumes', goal: 5 },
  { count: 24, kind: 'local volumes', goal: 15 },
  { count: 6, kind: 'directories', goal: 5 },
  { count: 24, kind: 'directories', goal: 15 },
])('measures the stop with $count $kind', async ({ count, kind, goal }) => {
  const shop = new ComposeProject(host, `${String(count)}-${kind.replace(' ', '-')}`);
  const places = Array.from({ length: sized(count, SERVICES.length) }, (_, index) => `data${String(index)}`);
  const prefix = kind === 'directories' ? './' : '';
  const serviceOf = (index: number) => ({
    image: 'lab',
    stop_signal: 'SIGKILL',
    volumes: places
      .filter((_, place) => place % SERVICES.length === index)
      .map((one) => `${prefix}${one}:/places/${one}`),
  });
  shop.write('docker-compose.yml', {
    services: Object.fromEntries(SERVICES.map((name, index) => [name, serviceOf(index)])),
    volumes: Object.fromEntries(kind === 'directories' ? [] : places.map((name) => [name, {}])),
  });
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  const project = `shop${String(count)}${kind.charAt(0)}`;
  shop.write('.env', `COMPOSE_PROJECT_NAME=${project}\n`);
  const fill = 'for place in /places/*; do dd if=/dev/urandom of=$place/file bs=512k count=1; done';
  // The originals go to the top of their mount, which would otherwise be the root directory of this machine.
  await shop.run('mount --bind .. ..');
  await shop.run(
    `${compose} up -d; for one in $(${compose} ps -q); do docker exec $one sh -c '${fill}'; done`,
  );

  const events = await eventsDuring(
    shop,
    `docker openebs project protect ${project} --yes -o pool=instant -o backup=none`,
  );
  const converted = await host.ok(
    'volume',
    'ls',
    '-q',
    '-f',
    'driver=openebs:latest',
    '-f',
    `name=${project}`,
  );
  expect(converted.split('\n')).toHaveLength(places.length);
  const isOfProject = ({ Actor }: ContainerEvent) =>
    Actor.Attributes['com.docker.compose.project'] === project;
  const starts = events.filter(({ Action }) => Action === 'start');
  expect(starts.filter(isOfProject)).toHaveLength(SERVICES.length);
  const stop = events.slice(events.findIndex(isOfProject), events.findLastIndex(isOfProject) + 1);
  const figure = `protect, ${String(count)} ${kind}`;
  atMost(`${figure}: stop`, (stop.at(-1)!.timeNano - stop[0]!.timeNano) / 1e9, {
    goal,
    unit: 's',
    yardstick: 'fixed',
  });
  const own = stop.filter((event) => starts.includes(event) && !isOfProject(event));
  atMost(`${figure}: own containers started during the stop`, own.length, {
    goal: 2,
    unit: '',
    yardstick: 'fixed',
  });
  await shop.run(`${compose} stop`);
});

test.runIf(hasLongFigures)('measures what a pool keeps of a peak', async () => {
  const takenGib = async () =>
    Number.parseInt(await host.shellOk('du -B1 /var/lib/openebs/pool-images/growing.xfs')) / 2 ** 30;
  await openebsOk(host, 'pool create growing');
  await createVolume(host, 'peak', { pool: 'growing', size: '16G', autogrow: 'disk', fs: 'xfs' });
  await startIdle(host, 'peak', 'peak');
  await inside(host, 'peak', 'head -c 10M /dev/urandom >/data/kept; sync /data/kept');
  // A new image takes its first seconds to get ahead of its data.
  await sleep(sized(5000, 0));
  const before = await takenGib();
  await inside(
    host,
    'peak',
    `dd if=/dev/zero of=/data/peak bs=1M count=${String(sized(4096, 8))} conv=fsync`,
  );
  await takeSnapshot(host, 'peak', 'peak');
  await sleep(sized(5000, 0));
  const atPeak = await takenGib();
  await inside(host, 'peak', 'rm /data/peak; sync /data');
  await openebsOk(host, 'snapshot rm peak@peak');
  const endMs = performance.now() + 300_000;
  while ((await takenGib()) > before + 1 && performance.now() < endMs) await sleep(1000);
  atMost('disk that a pool takes, 5 minutes after a peak', await takenGib(), {
    goal: before + 1,
    unit: 'GiB',
    yardstick: `as before the peak, plus 1 GiB; at the peak ${atPeak.toFixed(1)}`,
  });
  await host.ok('rm', '-f', 'peak');
});

test.runIf(hasLongFigures)('measures a directory with many small files', async () => {
  const shop = new ComposeProject(host, 'many-files');
  shop.write('.env', 'COMPOSE_PROJECT_NAME=many-files\n');
  shop.write('docker-compose.yml', {
    services: { web: { image: 'lab', stop_signal: 'SIGKILL', volumes: ['./data:/data'] } },
  });
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  await shop.run(`mount --bind .. ..
    for folder in $(seq ${String(sized(100, 1))}); do
      mkdir -p data/$folder
      head -c 2000K /dev/urandom | split -b 2K -a 3 - data/$folder/
    done
    sync -f data; ${compose} up -d`);
  const copyMs = await timedMs(() => shop.run('cp -a data ../copy; sync -f ../copy'));
  const findMs = await timedMs(() => shop.run('find data -size +1G'));
  let events: ContainerEvent[] = [];
  const protectMs = await timedMs(async () => {
    const protect = 'docker openebs project protect --yes --convert ./data -o pool=instant -o backup=none';
    events = await eventsDuring(shop, protect);
  });
  const stop = events.filter(({ Actor }) => Actor.Attributes['com.docker.compose.project'] === 'many-files');
  atMost('protect, 100,000 files', protectMs / 1000, {
    goal: (3 * copyMs) / 1000 + 5,
    unit: 's',
    yardstick: `3 times cp -a and sync (${(copyMs / 1000).toFixed(1)} s), plus 5 s`,
  });
  atMost('protect, 100,000 files: stop', (stop.at(-1)!.timeNano - stop[0]!.timeNano) / 1e9, {
    goal: (5 * findMs) / 1000 + 3,
    unit: 's',
    yardstick: `5 times find (${(findMs / 1000).toFixed(1)} s), plus 3 s`,
  });
  await shop.run(`${compose} stop`);
});
