/**
 * Starts hosts whose plugin has fail points (src/lib/fail-points.ts) that a test can arm. Only an environment
 * variable that users cannot set enables them. So this module stops the engine and adds the variable to the
 * engine's configuration of the plugin.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { FailPoint } from '../../src/lib/fail-points.js';
import { sleep, waitFor } from './exec.js';
import { type LabHost, type LabOptions, startLabHost } from './lab.js';
import { driverSocket, exchange, installPlugin } from './product.js';

export interface Order {
  readonly action: 'record' | 'kill' | 'error' | 'wait';
  readonly point?: FailPoint;
  readonly hit?: number;
}

type Settings = Readonly<Record<string, string>>;

const orderFile = 'openebs/fail-point';
const pathOf = (host: LabHost): string => join(host.run, orderFile);

/**
 * The engine looks for the plugin's socket half a second after its process starts, and then every 3 s. If the
 * process dies before the engine has found the socket, the engine does not restart it: after 13 s it disables
 * the plugin (Docker 20.10 to 28.5).
 */
const firstLookMs = 450;
const foundAfterMs = { afterFirstLook: 1200, afterSecondLook: 5000 };

export async function startCrashHost(
  options: LabOptions,
  settings: Settings | ((host: LabHost) => Settings) = {},
): Promise<LabHost> {
  const host = await startLabHost({ ...options, plugin: true });
  try {
    await enableFailPoints(host);
    await installPlugin(host, { settings: typeof settings === 'function' ? settings(host) : settings });
    mkdirSync(join(host.run, 'openebs'), { recursive: true, mode: 0o700 });
    return host;
  } catch (reason) {
    await host.close();
    throw reason;
  }
}

/** Restarts the engine of a host, so that its plugin has fail points from then on. */
export function enableFailPoints(host: LabHost): Promise<void> {
  return addPluginVariable(host, `OPENEBS_FAIL_POINTS=/host/run/${orderFile}`);
}

/** Restarts the engine of a host, so that its plugin has this `NAME=VALUE` in its environment. */
export async function addPluginVariable(host: LabHost, variable: string): Promise<void> {
  await host.stopEngine();
  addVariable(join(host.dataRoot, 'plugins'), variable);
  await host.startEngine();
}

interface StoredPlugin {
  readonly plugin: { readonly Settings: { Env: string[] } };
}

function addVariable(plugins: string, variable: string): void {
  const files = readdirSync(plugins)
    .map((id) => join(plugins, id, 'config.json'))
    .filter((file) => existsSync(file));
  for (const file of files) {
    const stored = JSON.parse(readFileSync(file, 'utf8')) as StoredPlugin;
    stored.plugin.Settings.Env.push(variable);
    writeFileSync(file, JSON.stringify(stored));
  }
}

export function arm(host: LabHost, order: Order): void {
  writeFileSync(`${pathOf(host)}.new`, JSON.stringify(order));
  renameSync(`${pathOf(host)}.new`, pathOf(host));
}

/**
 * Waits until the plugin reaches the fail point, where its process stops, and kills it there. Returns false
 * if the plugin does not reach it within a minute after the operation: then a background task passed the
 * point while it was recorded.
 */
export async function killAtFailPoint(host: LabHost, operation: Promise<unknown>): Promise<boolean> {
  let endedAt = Infinity;
  void operation.finally(() => {
    endedAt = performance.now();
  });
  while (!hasFired(host)) {
    if (performance.now() > endedAt + 60_000 && disarm(host)) return false;
    await sleep(10);
  }
  await host.killPlugin();
  return true;
}

/** True if the plugin has reached the fail point and waits there to be killed. Returns true only once. */
export function hasFired(host: LabHost): boolean {
  const fired = `${pathOf(host)}.fired`;
  if (!existsSync(fired)) return false;
  rmSync(fired);
  return true;
}

/** Returns true if the fail point had not fired yet. */
export function disarm(host: LabHost): boolean {
  const was = existsSync(pathOf(host));
  rmSync(pathOf(host), { force: true });
  return was;
}

/** Lists the fail points that an operation passes, in order. */
export async function recordFailPoints(
  host: LabHost,
  operation: () => Promise<unknown>,
): Promise<FailPoint[]> {
  const log = `${pathOf(host)}.log`;
  rmSync(log, { force: true });
  arm(host, { action: 'record' });
  await operation();
  disarm(host);
  const points = existsSync(log) ? readFileSync(log, 'utf8').trim().split('\n') : [];
  rmSync(log, { force: true });
  return points as FailPoint[];
}

/**
 * Waits until the engine has restarted the plugin and has found its socket, so that the plugin can be killed
 * again.
 */
export async function waitForPluginRestart(host: LabHost, killed: number, socket: string): Promise<void> {
  await waitFor('the plugin has a new process', async () => (await host.pluginPid()) !== killed, {
    everyMs: 50,
    ignoreErrors: true,
  });
  await waitFor(
    'the plugin answers on its socket',
    async () => (await exchange(socket, 'POST', '/VolumeDriver.Capabilities', '{}'))[0] === 200,
    { everyMs: 20, ignoreErrors: true },
  );
  const early = upMs() - (await startedMs(host)) < firstLookMs;
  await sleep(early ? foundAfterMs.afterFirstLook : foundAfterMs.afterSecondLook);
}

/** Milliseconds since the kernel's start. All lab hosts share the kernel. */
const upMs = (): number => Number(readFileSync('/proc/uptime', 'utf8').split(' ')[0]) * 1000;

/**
 * Start time of the plugin's process, in milliseconds since the kernel's start. The test cannot measure this
 * itself: on a busy machine it notices the new process much later.
 */
async function startedMs(host: LabHost): Promise<number> {
  const stat = await host.shellOk(`cat /proc/${String(await host.pluginPid())}/stat`);
  return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]) * 10;
}

/** Kills the plugin and waits until the engine has restarted it. */
export async function killAndWait(host: LabHost): Promise<void> {
  const socket = await driverSocket(host);
  await waitForPluginRestart(host, await host.killPlugin(), socket);
}

/**
 * Runs the operation, kills the plugin when it reaches the fail point, and waits for the next plugin process.
 */
export async function killAt(
  host: LabHost,
  point: FailPoint,
  operation: () => Promise<unknown>,
): Promise<void> {
  const [pid, socket] = [await host.pluginPid(), await driverSocket(host)];
  arm(host, { action: 'kill', point, hit: 1 });
  const running = operation();
  if (!(await killAtFailPoint(host, running))) throw new Error(`the plugin has not reached "${point}"`);
  await waitForPluginRestart(host, pid, socket);
  await running;
}
