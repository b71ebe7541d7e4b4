/**
 * Entry point of the plugin: socket, settings, application, signals.
 *
 * The engine tries the socket for 10 s. If the plugin is late, the engine disables it, and it stays disabled.
 * A host that boots may be very busy, so no static import of this file may lead to a package.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { readAcceptedSettings, saveAcceptedSettings } from './config/accepted-settings.js';
import { identifyEngineRun } from './docker/engine-run.js';
import { AppError } from './errors.js';
import { armFailPoints } from './lib/fail-points.js';
import { noteRejectedSettings } from './config/rejected-settings.js';
import { sleep } from './lib/sleep.js';
import { registerCommand, unregisterCommand } from './app/startup/command.js';
import { mountDataDirectory } from './app/startup/data-directory.js';
import { loadPlugins, loadSettings } from './services/list.js';
import { createVolumeDriver } from './volumes/driver/server.js';
import { holdAtBoot } from './volumes/waiting/boot.js';

/**
 * dockerd kills a plugin 10 s after SIGTERM. Running calls get the first 3 s (volumes/driver/server.ts). The
 * rest is needed to extend the heartbeat: otherwise other hosts would treat this node as unavailable although
 * its containers still run.
 */
const EXIT_MS = 8500;

/**
 * The engine tries the socket after 0.5, 3.5, 6.5 and 9.5 s. If all tries fail, it sends SIGTERM 3 s later.
 */
const LAST_TRY_MS = 9500;
const SIGTERM_WAIT_MS = 30_000;
/** The work on the host delays the socket at most until the process has run this long. */
const LISTEN_BY_MS = 7000;
/**
 * How long the first calls wait for the list of volumes. Without it, `docker volume ls` shows only what
 * Docker remembers.
 */
const FIRST_CALLS_WAIT_MS = 5000;
const HOST_ROOT = '/host';
const SOCKET = '/run/docker/plugins/openebs.sock';
const COMMAND = '/app/command';
const ACCEPTED_SETTINGS = '/app/accepted-settings.json';

/** A copy, because packages may change `process.env`. */
const env = { ...process.env };
const view = (hostPath: string) => HOST_ROOT + hostPath;

/** Exits if a setting is invalid. */
async function readSettings() {
  const { parseConfig } = await import('./config/config.js');
  const { createLog } = await import('./log.js');
  const ofServices = await loadSettings();
  try {
    const config = parseConfig(env, ofServices);
    return { config, log: createLog(config.logLevel) };
  } catch (reason) {
    const { message } = AppError.from(reason);
    createLog('info').fatal(message);
    // Docker will say only that the socket is missing. The command can say why, also after a first
    // installation.
    void noteRejectedSettings(view, message).catch(() => undefined);
    if (env['REGISTER_COMMAND'] !== 'no') void registerCommand(view, COMMAND).catch(() => undefined);
    // The engine would restart a plugin that exits now, and that second start would make the next `docker
    // plugin enable` fail.
    await delay(SIGTERM_WAIT_MS);
    process.exit(78);
  }
}

// By default, only root can access new files.
process.umask(0o077);
// For tests only: config.json does not offer this setting.
armFailPoints(env['OPENEBS_FAIL_POINTS']);

// The first process of a container gets no signals without a handler. Until the application runs, there is
// nothing to close.
let onSignal: (signal: string) => void = () => process.exit(0);
for (const signal of ['SIGTERM', 'SIGINT'] as const) {
  process.once(signal, () => {
    onSignal(signal);
  });
}

// New settings are checked before the socket listens, so that an invalid one makes `docker plugin enable`
// fail.
const accepted = readAcceptedSettings(ACCEPTED_SETTINGS, env);
const { dataDirectory, dockerSocket, registersCommand } = accepted ?? (await readSettings()).config;

// As soon as the socket listens, the engine loads its containers, and `docker plugin install` returns.
void noteRejectedSettings(view, null).catch(() => undefined);
// The start repeats this, and reports a failure.
const mounting = mountDataDirectory(view, dataDirectory).catch(() => undefined);
const holding = mounting.then(() => holdAtBoot(view, identifyEngineRun(view, dockerSocket)));
const registering = registersCommand ? registerCommand(view, COMMAND) : unregisterCommand(view);
const endsBy = (uptimeMs: number, ...work: Promise<void>[]) =>
  Promise.race([
    Promise.allSettled(work).then(() => true),
    sleep(Math.max(0, uptimeMs - performance.now())).then(() => false),
  ]);
await endsBy(LISTEN_BY_MS, mounting, registering, holding);

const driver = createVolumeDriver();
await driver.listen(SOCKET);
const startMs = Math.round(performance.now());
// Loading the packages would take the remaining time away from a slow hold.
const isHeldInTime = await endsBy(LAST_TRY_MS, holding);

const { config, log } = await readSettings();
log.info({ socket: SOCKET, startMs }, 'listening');
process.on('unhandledRejection', (err) => {
  log.fatal({ err }, 'unexpected error: the plugin stops, and the Docker engine restarts it');
  process.exit(70);
});
const PURPOSE = 'keep Docker from starting containers that lack their directories, or may have failed over';
if (!isHeldInTime) log.warn(`this host is too slow to ${PURPOSE}: reduce its load during a boot`);
holding.catch((err: unknown) => {
  log.warn({ err }, `cannot ${PURPOSE}`);
});
registering.catch((reason: unknown) => {
  log.warn(AppError.from(reason).message);
});
if (accepted === null)
  saveAcceptedSettings(ACCEPTED_SETTINGS, env, config).catch((err: unknown) => {
    log.warn({ err }, 'cannot note that the settings are valid: the next start takes longer');
  });

const { watchOverload } = await import('./lib/overload.js');
const running = new AbortController();
void watchOverload(running.signal);

const { useDayStart } = await import('./lib/day-start.js');
const { findHostTimeZone } = await import('./app/startup/time-zone.js');
useDayStart({ ...config.dayStart, timeZone: config.dayStart.timeZone || (await findHostTimeZone(view)) });

const { StartingService } = await import('./volumes/requests/starting-service.js');
const { createDriverRouter } = await import('./volumes/driver/router.js');
const { startApp } = await import('./app/app.js');
const plugins = await loadPlugins();

const service = new StartingService();
const app = startApp(config, service, {
  log,
  hostRoot: HOST_ROOT,
  mountRoot: '/mnt/openebs',
  appDirectory: '/app',
  services: plugins,
  restart(why) {
    log.error({ why }, 'the plugin stops, and the Docker engine restarts it');
    stop();
  },
});

let stopping = false;

/** Runs once: the engine may send SIGTERM while the process already stops for a restart. */
function stop(): void {
  if (stopping) return;
  stopping = true;
  // The engine does not wait longer for an overloaded plugin, so its time limits must not stretch.
  running.abort();
  // Mounts and data-plane containers stay: running containers need them.
  setTimeout(() => process.exit(0), EXIT_MS).unref();
  void driver
    .close()
    .then(() => app.close())
    .then(() => process.exit(0));
}

onSignal = (signal) => {
  log.info({ signal }, 'stopping');
  stop();
};

await Promise.race([service.untilReady(), sleep(FIRST_CALLS_WAIT_MS)]);
driver.serve(createDriverRouter({ service, log, waitsFor: () => service.waitingFor }));
