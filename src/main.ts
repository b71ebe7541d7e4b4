/**
 * Entry point of the plugin: settings, socket, application, signals.
 *
 * The socket must listen before the application is loaded. The engine checks it half a second after the start of the process
 * and disables a plugin that is late. On a busy host, loading all packages takes longer.
 */
import { parseConfig } from './config/config.js';
import { identifyEngineRun } from './docker/engine-run.js';
import { AppError } from './errors.js';
import { BootHold } from './failover/takeover/boot-hold.js';
import { armFailPoints } from './lib/fail-points.js';
import { sleep } from './lib/sleep.js';
import { createLog } from './log.js';
import { createVolumeDriver } from './volume-driver/server.js';
import { StartingService } from './volumes/service/starting-service.js';

/**
 * dockerd kills a plugin 10 s after SIGTERM. Running calls get the first 3 s (volume-driver/server.ts). The rest is needed to
 * extend the heartbeat: otherwise other hosts would treat this node as unavailable although its containers still run.
 */
const EXIT_MS = 8500;

/** The hold delays the socket at most until the process has run this long. The engine tries it for about 10 s in all. */
const HOLD_UNTIL_MS = 7000;
const HOST_ROOT = '/host';

function readConfig() {
  try {
    return parseConfig(process.env);
  } catch (reason) {
    createLog('info').fatal(AppError.from(reason).message);
    process.exit(78);
  }
}

// By default, only root can access new files.
process.umask(0o077);
const config = readConfig();
// For tests only: config.json does not offer this setting.
armFailPoints(process.env['OPENEBS_FAIL_POINTS']);
const log = createLog(config.logLevel);
const service = new StartingService();
const driver = createVolumeDriver({
  service,
  log,
  waitsFor: () => service.waitingFor,
});
const socketPath = '/run/docker/plugins/openebs.sock';

process.on('unhandledRejection', (err) => {
  log.fatal({ err }, 'unexpected error: the plugin stops, and the Docker engine restarts it');
  process.exit(70);
});

// The engine loads its containers as soon as the socket listens.
const view = (hostPath: string) => HOST_ROOT + hostPath;
const holding = new BootHold(view)
  .hold(identifyEngineRun(view, config.dockerSocket))
  .catch((err: unknown) => {
    log.warn({ err }, 'cannot keep Docker from starting containers that may have failed over');
  });
await Promise.race([holding, sleep(Math.max(0, HOLD_UNTIL_MS - performance.now()))]);

await driver.listen(socketPath);
log.info({ socket: socketPath, startMs: Math.round(performance.now()) }, 'listening');

const { startApp } = await import('./app.js');
const app = startApp(config, service, {
  log,
  hostRoot: HOST_ROOT,
  mountRoot: '/mnt/openebs',
  appDirectory: '/app',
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
  // Mounts and data-plane containers stay: running containers need them.
  setTimeout(() => process.exit(0), EXIT_MS).unref();
  void driver
    .close()
    .then(() => app.close())
    .then(() => process.exit(0));
}

for (const signal of ['SIGTERM', 'SIGINT'] as const) {
  process.once(signal, () => {
    log.info({ signal }, 'stopping');
    stop();
  });
}
