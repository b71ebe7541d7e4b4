/**
 * The soak test of several hosts, a part of `make campaign PART=chance`. Containers and their volumes move
 * between two hosts under faults, so a volume is attached directly on one host and over iSCSI on the other.
 * All data that was acknowledged on one host must be intact on the next.
 *
 * The test takes half of MINUTES, and SEED repeats the moves and faults of a run. FAULTS=WORD,WORD uses only
 * faults with such a word in their names.
 */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { type Cluster, startCluster } from '../support/cluster.js';
import { LONG_WAIT_MS, exec, sleep, waitFor } from '../support/exec.js';
import { type LabHost, startLabHost } from '../support/lab.js';
import { createVolume, statusOf } from '../support/product.js';
import { createRandom } from '../support/random.js';
import { whereBlocks } from './blocks.js';
import { importSoakImage } from './image.js';

const minutes = Number(process.env['MINUTES'] ?? '20') / 2;
const seed = Number(process.env['SEED'] ?? String(Date.now() % 1_000_000));
const random = createRandom(seed);
let cluster: Cluster;
/** Off, except while it runs as a copy of another host. */
let copy: LabHost;

afterAll(async () => {
  await copy.close();
  await cluster.close();
});

interface Moving {
  readonly name: string;
  /** The host that stores the data. */
  readonly home: LabHost;
  /** The host that uses the volume now. */
  host: LabHost;
  acked: number;
}

const oneOf = <T>(items: readonly T[]): T => items[random.below(items.length)]!;

async function ackedOf({ name, host, acked }: Moving): Promise<number> {
  const { stdout } = await host.docker('logs', '--tail', '3', name);
  return [...stdout.matchAll(/^acked (\d+)$/gm)].reduce(
    (most, [, found]) => Math.max(most, Number(found)),
    acked,
  );
}

/**
 * Retries a docker command until it succeeds, because the previous host may release the volume with a delay.
 */
function until(what: string, host: LabHost, ...args: string[]): Promise<unknown> {
  return waitFor(
    what,
    async () => {
      const { code, stderr } = await host.docker(...args);
      if (code === 0) return true;
      if (/acknowledged|block \d+/.test(stderr)) throw new Error(`LOST ${stderr}`);
      // A failed expectation means "not yet", and the timeout shows its message.
      return expect.fail(stderr);
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 500 },
  );
}

async function move(volume: Moving, to: LabHost): Promise<void> {
  const { name, host: from } = volume;
  volume.acked = await ackedOf(volume);
  // Reads the log before and after the container stops: the writer acknowledges blocks until then, but `rm`
  // also deletes the log.
  await from.docker(...(random.below(2) === 0 ? ['rm', '-f', name] : ['stop', '-t', '1', name]));
  volume.acked = await ackedOf(volume);
  await from.docker('rm', '-f', name);
  volume.host = to;
  const check = ['check', '/data/blocks', String(volume.acked)];
  if (volume.acked > 0)
    await until(`${name} is complete on ${to.name}`, to, 'run', '--rm', ...whereBlocks(name), ...check);
  // The removals above fail while the host is cut off: a process whose writes wait cannot be killed.
  await until(`${name} is removed on ${from.name}`, from, 'rm', '-f', name);
  // Not `docker run`: after a failed mount, its container would keep the name from the next attempt.
  const writer = ['--name', name, '--restart', 'always', ...whereBlocks(name), 'write', '/data/blocks'];
  await until(`${name} is created on ${to.name}`, to, 'create', ...writer);
  await until(`a container writes to ${name} on ${to.name}`, to, 'start', name);
}

/** A host that is unavailable must not disturb the volumes that another host has on its own disk. */
async function isolate(dead: LabHost, alive: LabHost): Promise<void> {
  await dead.cut();
  try {
    await sleep(random.below(20_000));
    await alive.ok('plugin', 'disable', '-f', 'openebs');
    await alive.ok('plugin', 'enable', 'openebs');
    await until(`${alive.name} can use its own volume`, alive, 'run', '--rm', ...ownVolumeOf(alive), 'true');
  } finally {
    await dead.mend();
  }
}

const ownVolumeOf = ({ name }: LabHost) => ['--network', 'none', '-v', `own-${name}:/data`, 'lab'];

/**
 * Starts a copy of a running host, like a clone of a virtual machine, whose network is late. The containers
 * of the copy want the volumes that the original uses.
 */
async function startCopy(original: LabHost): Promise<void> {
  // Fails until the host has a network.
  const cutting = setInterval(() => void copy.cut().catch(() => undefined), 50);
  await copy
    .powerOn(async () => {
      for (const name of readdirSync(copy.lib)) rmSync(join(copy.lib, name), { recursive: true });
      // `cp` reports files that vanish while it runs.
      await exec('cp', ['-aT', original.lib, copy.lib], { timeoutMs: 120_000 });
    })
    .finally(() => {
      clearInterval(cutting);
    });
  await sleep(random.below(15_000));
  await copy.mend();
  await sleep(20_000);
  await copy.powerOff();
}

/** Short faults, of which one happens at a time. The volumes must stay usable. */
const faults: Readonly<Record<string, (host: LabHost, volume: Moving) => Promise<unknown>>> = {
  'no fault': () => Promise.resolve(),
  'plugin killed': (host) => host.killPlugin(),
  'target restarted': async (_host, { name, home }) =>
    home.docker('restart', '-t', '1', `openebs-target-${(await statusOf(home, name)).id}`),
  'etcd stopped for a few seconds': async () => {
    await cluster.stopEtcd();
    await sleep(2000 + random.below(5000));
    await cluster.startEtcd();
  },
  'host unavailable for a while': (host) =>
    isolate(host, host === cluster.hosts[0] ? cluster.hosts[1]! : cluster.hosts[0]!),
  'host copied, and the copy started': startCopy,
};
const only = process.env['FAULTS']?.split(',');
const chosen = Object.entries(faults).filter(([name]) => only?.some((part) => name.includes(part)) ?? true);

test(`volumes move between hosts for ${String(minutes)} minutes without data loss (seed ${String(seed)})`, async () => {
  cluster = await startCluster(['one', 'two', 'etcd'], () => ({ VSM_IDLE: '1s' }));
  const hosts = cluster.hosts.slice(0, 2);
  for (const host of hosts) await importSoakImage(host);
  for (const host of hosts) await createVolume(host, `own-${host.name}`, { size: '100M', node: host.name });
  copy = await startLabHost({ name: 'copy', images: false });
  await copy.powerOff();
  const volumes: Moving[] = [];
  for (const [index, fs] of (['ext4', 'xfs'] as const).entries()) {
    const host = hosts[index % hosts.length]!;
    await createVolume(host, `moving-${fs}`, { fs, size: '400M' });
    volumes.push({ name: `moving-${fs}`, home: host, host: hosts[0]!, acked: 0 });
  }
  const kinds = new Set<string>();
  for (const volume of volumes) {
    await move(volume, volume.host);
    kinds.add((await statusOf(volume.host, volume.name)).access);
  }
  for (const untilMs = Date.now() + minutes * 60_000; Date.now() < untilMs;) {
    const volume = oneOf(volumes);
    const [fault, strike] = oneOf(chosen);
    const to = oneOf(hosts);
    console.log(`${new Date().toISOString()} ${volume.name}: ${volume.host.name} -> ${to.name}, ${fault}`);
    await Promise.all([strike(oneOf(hosts), volume), move(volume, to)]);
    for (const other of volumes) {
      const before = other.acked;
      await waitFor(
        `${other.name} acknowledges more blocks`,
        async () => (other.acked = await ackedOf(other)) > before,
        { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
      );
      kinds.add((await statusOf(other.host, other.name)).access);
    }
  }
  expect([...kinds].toSorted()).toEqual(expect.arrayContaining(['direct', 'iscsi']));
});
