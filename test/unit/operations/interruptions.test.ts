/**
 * Interrupts every kind of operation in every way, at each of its fail points. Afterwards the containers that
 * ran before run again, once, and never on incomplete data, and nothing stays reserved.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { existsSync, globSync, mkdtempSync, rmSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { buildCore, type CoreParts } from '../../../src/app/core.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { startServices } from '../../../src/app/services.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { records } from '../../../src/cluster/state/records.js';
import { hasCode } from '../../../src/errors.js';
import { remountKind } from '../../../src/operations/remount.js';
import { beginResize, resizeKind } from '../../../src/operations/resize.js';
import { loadServices, loadPlugins } from '../../../src/services/list.js';
import type { FakeContainer } from '../../fakes/memory-engine.js';
import { UndoCluster } from '../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../fakes/volume-host.js';
import { type Row, type Scene, type SceneHost, sceneOf } from '../../support/interruptions.js';
import { isExhaustive, isInSample } from '../../support/exhaustive.js';

const resize: Row = {
  kind: 'resize',
  async prepare() {
    const cluster = await UndoCluster.start();
    await cluster.create('one', 'db', 'data');
    const begin = () => cluster.on('one', (one) => beginResize(ctx, { ...one.deps, ...one }, 'db', '3G'));
    return sceneOf(cluster, { node: 'one', complete: ['data'], begin });
  },
};

const remount: Row = {
  kind: 'remount',
  async prepare() {
    const cluster = await UndoCluster.start();
    await cluster.create('one', 'db', 'data');
    const request = { subject: 'db', volumes: ['db'], node: 'one', parameters: {} };
    const begin = () => cluster.on('one', (one) => one.operations.begin(ctx, remountKind(one), request));
    return sceneOf(cluster, { node: 'one', complete: ['data'], begin });
  },
};

const rows = [resize, remount];
for (const { name } of await loadServices()) {
  const file = join(import.meta.dirname, '../services', name, 'interruptions.ts');
  if (existsSync(file)) rows.push(...((await import(file)) as { rows: Row[] }).rows);
}

/** What happens at a fail point. */
interface Fault {
  readonly prunes?: boolean;
  readonly cancels?: boolean;
  readonly ends?: 'plugin' | 'host';
}

const FAULTS: Readonly<Record<string, Fault>> = {
  'a prune and a cancellation': { prunes: true, cancels: true },
  'a prune and a reboot': { prunes: true, ends: 'host' },
  ...(isExhaustive && { 'a crash': { ends: 'plugin' }, 'a prune': { prunes: true } }),
};

/** The end of one step is as good as the start of the next. */
const BEFORE_STEP = /^before [a-z ]+: |^before project operation$/;
/** The points of files, records and mounts lie below every operation, and have their own tests. */
const LOW_LEVEL = / (file rename|record (write|cache)|count \w+)$|[a-z][A-Z]/;
/** A dead process can call nothing. */
const outsideOfPlugins = AsyncLocalStorage.snapshot();
/** It keeps the work of a dead process, so that the garbage collector finds no open file. */
const never = new Promise(() => undefined);
const POLL_MS = 15;
/** For one run. Each fault adds a quarter of it, because a run can have dozens. */
const TIMEOUT_SECONDS = 20;

/**
 * Runs the operation once. The fault strikes at each fail point that is not among the visited ones, until it
 * has canceled the operation. So few runs cover all points.
 * @returns true if the operation has succeeded, and so has passed all of its points
 */
async function interrupt(row: Row, { cancels, ends, prunes }: Fault, visited: Set<string>): Promise<boolean> {
  const scene = await row.prepare();
  const struck: string[] = [];
  const death = Promise.withResolvers<undefined>();
  let restarted: Promise<unknown> = Promise.resolve();
  let isCanceled = false;
  let isRestarting = false;
  for (const [index, victim] of scene.hosts.entries())
    victim.host.duringPoint = async (point) => {
      if (LOW_LEVEL.test(point)) return;
      // After a reboot, the engine starts its containers before an operation gets far.
      if (BEFORE_STEP.test(point)) {
        await restarted;
        return;
      }
      const place = `${point}, on host ${String(index + 1)}`;
      if (isCanceled || isRestarting || visited.has(place)) return;
      visited.add(place);
      // Each cancellation needs a run of its own.
      if (cancels && !isInSample(visited.size)) return;
      struck.push(place);
      if (prunes) for (const { host } of scene.hosts) host.engine.pruneAll();
      if (cancels) isCanceled = await cancel(row, scene);
      if (ends === undefined) return;
      victim.plugin().die();
      death.resolve(undefined);
      isRestarting = true;
      restarted = outsideOfPlugins(() => (ends === 'host' ? reboot(victim) : victim.restart())).then(
        () => (isRestarting = false),
      );
      await never;
    };
  await expectRecovery(
    scene,
    struck,
    () => Promise.race([scene.begin(), death.promise]),
    () => restarted,
  );
  const own = (await listOperations(scene)).filter(({ kind }) => kind === row.kind);
  const hasSucceeded = own[0]?.state === 'succeeded';
  if (struck.length === 0) expect(own.at(-1)).toMatchObject({ state: 'succeeded' });
  return hasSucceeded;
}

/** Returns false if it is too late for that. */
async function cancel({ kind }: Row, scene: Scene): Promise<boolean> {
  const { id = '' } = (await listOperations(scene)).findLast((one) => one.kind === kind) ?? {};
  try {
    await scene.hosts[0].plugin().operations.cancel(ctx, id);
    return true;
  } catch (reason) {
    if (hasCode(reason, 'conflict', 'not_found')) return false;
    throw reason;
  }
}

/**
 * The engine forgets its events, and starts the containers with a restart policy as soon as the plugin
 * listens.
 */
async function reboot(victim: SceneHost): Promise<void> {
  const { directory, engine, plane } = victim.host;
  for (const container of engine.containers.values()) container.isRunning = false;
  engine.events.length = 0;
  plane.world.mounts.clear();
  plane.world.devices.clear();
  plane.world.bound.clear();
  rmSync(join(directory, 'run/mounts.json'), { force: true });
  const restarting = [...engine.containers.values()].filter(
    ({ spec, networkIds }) => spec.HostConfig?.RestartPolicy?.Name === 'always' && networkIds !== undefined,
  );
  await victim.restart();
  const plugin = victim.plugin();
  // The boot holds a container until the volumes are at its paths.
  const start = ({ id, spec }: FakeContainer) =>
    plugin.call(() => plugin.pathMounts.mountFor(ctx, [spec])).then(() => engine.startContainer(ctx, id));
  await Promise.allSettled(restarting.map(start));
}

function listOperations({ hosts }: Scene) {
  return hosts[0].plugin().operations.list(ctx);
}

async function observe(scene: Scene) {
  const { hosts } = scene;
  const operations = await listOperations(scene);
  const volumes = records.volume.decodeAll((await hosts[0].host.memory.range(ctx, keys.volumes)).entries);
  const containers = hosts.flatMap(({ host }) => [...host.engine.containers.values()]);
  return {
    containers: containers
      .map(({ isRunning, name, spec }) => [name, isRunning, spec.HostConfig?.RestartPolicy?.Name].join(' '))
      .toSorted(),
    unfinished: operations
      .filter(({ state }) => state === 'running')
      .map(({ kind, error, remarks }) => [kind, error, ...remarks].join(' ')),
    reserved: volumes.filter(({ reservation }) => reservation !== undefined).map(({ name }) => name),
    pinned: hosts.flatMap(({ host }) => [...host.engine.pins.keys()]),
    suspended: hosts.flatMap(({ host }) =>
      globSync('var/lib/openebs/suspensions/*.json', { cwd: host.directory }),
    ),
  };
}

/** @param recovered resolves when the hosts are back */
async function expectRecovery(
  scene: Scene,
  struck: readonly string[],
  begin: () => Promise<unknown>,
  recovered: () => Promise<unknown>,
): Promise<void> {
  const damages: string[] = [];
  for (const { host } of scene.hosts) {
    const start = host.engine.startContainer.bind(host.engine);
    host.engine.startContainer = async (caller, key) => {
      await start(caller, key);
      const name = (await host.engine.inspect(ctx, 'containers', key))?.Name.slice(1) ?? key;
      const damage = await scene.findDamage(name, host);
      if (damage !== null) damages.push(`${name} has started on ${damage}`);
    };
  }
  const before = await observe(scene);
  // A scene may mock the other clocks.
  const begun = process.uptime();
  const isOverdue = () => process.uptime() > begun + TIMEOUT_SECONDS * (1 + struck.length / 4);
  const until = async (isReached: () => Promise<boolean>) => {
    do {
      await setTimeout(POLL_MS);
      await recovered();
    } while (!(await isReached()) && !isOverdue());
  };
  await begin();
  await until(async () => (await scene.hosts[0].plugin().operations.running(ctx)).length === 0);
  const results = (await listOperations(scene))
    .map(({ error, remarks }) => `${error} ${remarks.join(' ')}`)
    .join('\n');
  await scene.followAdvice?.(results);
  await until(async () => isDeepStrictEqual(await observe(scene), before));
  expect({ ...(await observe(scene)), damages }, [...struck, results].join('\n')).toEqual({
    ...before,
    damages: [],
  });
}

const titled = rows.map((row) => [row.kind + (row.variant ?? ''), row] as const);

describe.each(titled)('the %s', { timeout: 300_000 }, (_title, row) => {
  // Cancellations need many runs.
  const faults = Object.entries(FAULTS).filter(
    ([, { cancels }]) => !cancels || isInSample(rows.indexOf(row)),
  );
  it.each(faults)('recovers from %s at each fail point', async (_name, fault) => {
    const visited = new Set<string>();
    while (!(await interrupt(row, fault, visited)));
  });
});

it('has a row for each kind of operation', async () => {
  // It has every member and method, and each call waits for ever. So the services start, and do nothing.
  const anything: unknown = new Proxy(() => undefined, {
    get: (_target, key) => (key === Symbol.toPrimitive ? () => 'anything' : anything),
    getOwnPropertyDescriptor: () => ({ configurable: true, value: anything }),
    apply: () => anything,
    set: () => true,
  });
  const directory = mkdtempSync(join(tmpdir(), 'kinds-'));
  onTestFinished(() => rm(directory, { recursive: true, maxRetries: 5 }));
  const paths = { ...createHostPaths(directory, directory), view: () => directory };
  const anythingWith = (own: Record<string | symbol, unknown>) =>
    new Proxy({}, { get: (_target, key) => own[key] ?? anything });
  // The core spreads this object, so it needs real keys.
  const used = 'node records link liveness engine pools extensions waiting work'.split(' ');
  const deps = { ...Object.fromEntries(used.map((key) => [key, anything])), paths };
  const parts = anythingWith({ host: anythingWith({ paths }), volumes: anythingWith({ deps }) });
  const stopped = { ...ctx, signal: AbortSignal.abort() };
  const { kinds } = startServices(stopped, buildCore(parts as CoreParts), await loadPlugins());
  const names = [resizeKind(anything as never), remountKind(anything as never), ...kinds].map(
    ({ name }) => name,
  );
  expect([...new Set(rows.map(({ kind }) => kind))].toSorted()).toEqual(names.toSorted());
});
