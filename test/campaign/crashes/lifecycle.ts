/**
 * Kills the plugin at fail points of create, mount, unmount and remove. After each operation the volume must
 * have the same containers, files, keys, ports and devices as a volume without a crash. After its removal
 * nothing may be left.
 *
 * CRASH_POINTS=all kills at every hit of every fail point, which takes minutes. Without it, CRASH_SEED
 * selects some of them (test/unit/volumes/crash-model.test.ts tests all of them on a host in memory).
 * CRASH_ACCESS=iscsi uses target and initiator.
 */
import { afterAll, afterEach, beforeAll, expect } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import {
  arm,
  killAtFailPoint,
  disarm,
  recordFailPoints,
  waitForPluginRestart,
  startCrashHost,
} from '../../support/crash.js';
import { type Result, LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  driverSocket,
  inside,
  NO_TRASH,
  statusOf,
  cleanUp,
  tracesOf,
  type Traces,
} from '../../support/product.js';

export const operations = ['create', 'mount', 'unmount', 'remove'] as const;
export type Operation = (typeof operations)[number];
/** The traces of a volume after each operation, without a crash. */
type Model = Record<Operation, Traces>;

export interface Hit {
  readonly operation: Operation;
  readonly point: FailPoint;
  readonly hit: number;
}

export let host: LabHost;
export let socket: string;
let model: Model;
export const hits: Record<Operation, Hit[]> = { create: [], mount: [], unmount: [], remove: [] };

export const run: Record<Operation, (name: string) => Promise<Result>> = {
  create: (name) => host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=64M', name),
  mount: (name) => host.docker('start', `c-${name}`),
  unmount: (name) => host.docker('kill', `c-${name}`),
  remove: (name) => host.docker('volume', 'rm', name),
};

export const createContainer = (name: string) =>
  host.ok('create', '--name', `c-${name}`, '--network', 'none', '-v', `${name}:/data`, 'lab');
/** Also fills half of the volume for a moment: no write may fail for lack of space. */
export const write = (name: string) =>
  inside(
    host,
    `c-${name}`,
    'echo kept >/data/file; sync /data/file; head -c 30M /dev/zero >/data/more; sync /data/more; rm /data/more',
  );
export const read = (name: string) => inside(host, `c-${name}`, 'cat /data/file');

/**
 * Returns the traces without what differs between volumes: ID, name, epoch and the number of the loop device.
 */
async function normalizedTraces(): Promise<Traces> {
  const traces = await tracesOf(host);
  const text = JSON.stringify({ ...traces, loops: traces.loops.map(() => 'loop') });
  const id = /"\/openebs\/targets\/([^/"]+)"/.exec(text)?.[1];
  const same = id === undefined ? text : text.replaceAll(id, 'ID');
  return JSON.parse(
    same.replaceAll(/(c-)?life-[a-z]+-\d+/g, '$1NAME').replaceAll(/secret-\d+/g, 'secret-EPOCH'),
  ) as Traces;
}

/**
 * Leaves out the target's port and secret, because they can appear late: after this host has used a volume
 * directly, the target serves it again only at the plugin's next timer.
 */
function comparable(operation: Operation, traces: Traces | undefined) {
  if (!traces || operation === 'create' || operation === 'remove') return traces;
  return { ...traces, ports: [], files: traces.files.filter((file) => !file.includes('secret-')) };
}

export async function expectModel(operation: Operation, what: string, timeoutMs = 60_000): Promise<void> {
  let now: Traces | undefined;
  await waitFor(
    what,
    async () => {
      now = await normalizedTraces();
      return (
        JSON.stringify(comparable(operation, now)) === JSON.stringify(comparable(operation, model[operation]))
      );
    },
    { timeoutMs, everyMs: 300, ignoreErrors: true },
  ).catch(() => undefined);
  expect(comparable(operation, now), what).toEqual(comparable(operation, model[operation]));
}

/** The pool has so little free space that the volumes share it. */
const nearlyFullPool = `
  truncate -s 8G /var/lib/pool.img; mkfs.ext4 -q /var/lib/pool.img
  mkdir -p /var/lib/openebs/pools/default; mount -o loop /var/lib/pool.img /var/lib/openebs/pools/default
  fallocate -l 6G /var/lib/openebs/pools/default/filler`;

/** Points in the middle of a step that has already changed something. */
const insideStep: readonly FailPoint[] = [
  'before file rename',
  'before backing size',
  'before mount',
  'before data directory',
  'before mountpoint remove',
];

/** The probe mount, which the plugin creates after its start, belongs to no operation. */
const isProbe = (before: FailPoint | undefined, point: FailPoint): boolean =>
  point === 'before mountpoint remove' && before !== 'before unmountFileSystem';

/**
 * True if nothing changes between the two points, so that a crash at either of them leaves the same state.
 */
function isEquivalent(before: FailPoint | undefined, point: FailPoint): boolean {
  if (before === undefined || before === 'after container create' || before === 'after container remove')
    return false;
  if (before === 'before formatIfBlank') return false;
  if (insideStep.includes(point)) return false;
  return before.startsWith('after') || point.startsWith('before');
}

export const all = process.env['CRASH_POINTS'] === 'all';
export const seed = Number(process.env['CRASH_SEED'] ?? Date.now() % 1_000_000);
/**
 * Number of tested volumes without CRASH_POINTS=all. `up`: killed in create, mount and remove. `down`: killed
 * in unmount. `detached`: those of `down` that also wait until the volume is detached.
 */
export const volumesInCi = { up: 6, down: 4, detached: 2 };
/**
 * The engine does not repeat an unmount. The plugin's timer finds mounts that are counted but have no
 * container, and it waits 150 s for an initiator that is stopping (src/volumes/converge/situation.ts).
 */
export const DETACHED_MS = LONG_WAIT_MS;

function hitsOf(operation: Operation, points: readonly FailPoint[]): Hit[] {
  const count = new Map<FailPoint, number>();
  return points.flatMap((point, index) => {
    if (isProbe(points[index - 1], point)) return [];
    const hit = (count.get(point) ?? 0) + 1;
    count.set(point, hit);
    return isEquivalent(points[index - 1], point) ? [] : [{ operation, point, hit }];
  });
}

/** Selects `count` items that are evenly spread. The seed determines the first one. */
function choose<T>(items: readonly T[], count: number): T[] {
  if (all || items.length <= count) return [...items];
  return Array.from({ length: count }, (_, index) => {
    const at = Math.floor((index * items.length) / count) + seed;
    return items[at % items.length]!;
  });
}

export const waitUntilDetached = (name: string, timeoutMs = 120_000) =>
  waitFor(`volume ${name} is detached`, async () => (await statusOf(host, name)).attachedTo === '', {
    timeoutMs,
    ignoreErrors: true,
  });

/**
 * Runs all operations without a crash. Records the fail points that they pass and the traces after each
 * operation.
 */
async function recordModel(): Promise<Model> {
  const after: Partial<Model> = {};
  const name = 'life-model-0';
  for (const operation of operations) {
    if (operation === 'mount') await createContainer(name);
    const points = await recordFailPoints(host, async () => {
      const result = await run[operation](name);
      expect(result.code, result.stderr).toBe(0);
      // `docker kill` returns before the volume is detached.
      if (operation === 'unmount') await waitUntilDetached(name);
    });
    hits[operation] = choose(
      hitsOf(operation, points),
      operation === 'unmount' ? volumesInCi.down : volumesInCi.up,
    );
    expect(hits[operation], `the fail points of ${operation}`).not.toEqual([]);
    if (operation === 'unmount') await host.ok('rm', '-v', `c-${name}`);
    after[operation] = await normalizedTraces();
  }
  return after as Model;
}

/**
 * Call it at the top of a test file: starts the host before the tests, and removes all volumes after each
 * test.
 */
export function useCrashHost(): void {
  beforeAll(async () => {
    host = await startCrashHost(
      { name: 'crash', bootScript: nearlyFullPool },
      { ...NO_TRASH, ACCESS: process.env['CRASH_ACCESS'] ?? 'auto' },
    );
    socket = await driverSocket(host);
    // The first volume creates directories that remain after its removal.
    await run.create('first');
    await run.remove('first');
    model = await recordModel();
  });

  afterEach(async () => {
    disarm(host);
    await cleanUp(host);
  });

  afterAll(async () => {
    await host.close();
  });
}

/**
 * Runs the operation, kills the plugin at the fail point, waits until the plugin has restarted, and repeats
 * the operation.
 */
async function runWithKill({ operation, point, hit }: Hit, name: string): Promise<void> {
  const what = `${operation}, killed ${point} (${String(hit)})`;
  const killed = await host.pluginPid();
  arm(host, { action: 'kill', point, hit });
  const running = run[operation](name);
  const [first, isKilled] = await Promise.all([running, killAtFailPoint(host, running)]);
  if (!isKilled) {
    console.log(`${what}: not killed, because the operation does not pass this point itself`);
    expect(first.code, first.stderr).toBe(0);
    return;
  }
  await waitForPluginRestart(host, killed, socket);
  if (first.code === 0 || operation === 'unmount') return;
  const second = await run[operation](name);
  // The restarted plugin has already finished the removal.
  if (operation === 'remove' && second.stderr.includes('no such volume')) return;
  expect(second.code, `${what}, repeated: ${second.stderr}`).toBe(0);
}

interface Lifecycle {
  readonly kill: Partial<Record<Operation, Hit>>;
  /**
   * What follows an interrupted unmount: the next start of the container at once, or first a wait until the
   * volume is detached.
   */
  readonly afterUnmount?: 'next start' | 'detach';
}

export async function testLifecycle(
  name: string,
  { kill, afterUnmount = 'next start' }: Lifecycle,
): Promise<void> {
  const kills = Object.values(kill)
    .map(({ operation, point, hit }) => `${operation} ${point} (${String(hit)})`)
    .join(', ');
  const step = async (operation: Operation): Promise<void> => {
    const hit = kill[operation];
    if (hit) return runWithKill(hit, name);
    const result = await run[operation](name);
    expect(result.code, `${kills}: ${operation}: ${result.stderr}`).toBe(0);
  };
  const since = Date.now();
  await step('create');
  await expectModel('create', `after create: ${kills}`);
  await createContainer(name);
  await step('mount');
  await write(name);
  if (kill.unmount) {
    await step('unmount');
    if (afterUnmount === 'detach') {
      await host.ok('rm', '-v', `c-${name}`);
      await expectModel('unmount', `after unmount: ${kills}`, DETACHED_MS);
      await createContainer(name);
    }
    await host.ok('start', `c-${name}`);
  } else await host.ok('restart', '-t', '0', `c-${name}`);
  expect(await read(name), kills).toBe('kept');
  await expectModel('mount', `after mount: ${kills}`);
  await host.ok('rm', '-f', `c-${name}`);
  await step('remove');
  await expectModel('remove', `after remove: ${kills}`);
  console.log(`${String(Date.now() - since)} ms  ${kills}${kill.unmount ? `, ${afterUnmount}` : ''}`);
}
