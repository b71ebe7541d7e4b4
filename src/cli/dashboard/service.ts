/** `dashboard --service`: lets systemd keep the dashboard running. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { get, type IncomingMessage } from 'node:http';
import { createServer } from 'node:net';
import path from 'node:path';
import { text as textOf } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import { hostPort } from '../../lib/addresses.js';
import { unlessMissing } from '../../lib/files.js';
import { exitCodes, Failure, type Output } from '../command.js';
import type { ListenAddress } from './options.js';
import { readSecretFile } from './secret-file.js';
import { PAGE } from './server.js';

const UNIT = 'openebs-dashboard.service';
/** Only root can listen there, so no other user can take the place of a stopped dashboard. */
export const SERVICE_LISTEN: ListenAddress = { address: '127.0.0.1', port: 876 };
export const SERVICE_SECRET_FILE = '/etc/openebs-dashboard';

export interface ServiceSettings {
  readonly listen: ListenAddress;
  readonly url: URL | undefined;
  readonly secretFile: string;
}

/** How a host keeps the service. */
export interface ServiceManager {
  readonly unitFile: string;
  /** Rejects if systemctl fails. */
  readonly systemctl: (...words: string[]) => Promise<unknown>;
  /** How long the service may take to listen. */
  readonly startMs: number;
}

const SYSTEMD: ServiceManager = {
  unitFile: `/etc/systemd/system/${UNIT}`,
  systemctl: (...words) => promisify(execFile)('systemctl', words),
  startMs: 60_000,
};
const POLL_MS = 250;

/** @throws Failure if the host has no systemd, or the service does not start */
export async function installService(
  { listen, secretFile, url }: ServiceSettings,
  manager = SYSTEMD,
): Promise<Output<null>> {
  const address = hostPort(listen.address, listen.port);
  const words = ['--listen', address, '--idle', 'never', '--secret-file', path.resolve(secretFile)];
  await systemctl(manager, 'show', '--property=Version');
  await requireAddress(manager, listen);
  await readSecretFile(secretFile);
  await writeFile(manager.unitFile, unitOf([...words, ...(url ? ['--url', url.href] : [])]), { mode: 0o644 });
  await systemctl(manager, 'daemon-reload');
  await systemctl(manager, 'enable', UNIT);
  // This succeeds before the program runs.
  await systemctl(manager, 'restart', UNIT);
  if (!(await answersWithin(manager.startMs, listen))) {
    await systemctl(manager, 'disable', '--now', UNIT);
    throw new Failure(
      exitCodes.failed,
      `the service does not answer at ${address}, so it is disabled again. To see why: sudo journalctl -u ${UNIT}`,
    );
  }
  return {
    document: null,
    text: `${url?.href ?? `http://${address}/`}\n`,
    notes: [
      `Open this link in a browser, and enter the secret: sudo cat ${secretFile}`,
      `It starts with the host. To end that: sudo systemctl disable --now ${UNIT}`,
    ],
  };
}

/** Finds a taken port or a foreign address before a service that works is replaced. */
async function requireAddress(manager: ServiceManager, { address, port }: ListenAddress): Promise<void> {
  const probe = createServer();
  try {
    await once(probe.listen(port, address), 'listening');
    await once(probe.close(), 'close');
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException;
    if (code === 'EADDRINUSE' && (await isPortOfService(manager, port))) return;
    const text = `the service cannot listen (${message}), so nothing was changed: choose another --listen`;
    throw new Failure(exitCodes.failed, text, { cause });
  }
}

async function isPortOfService({ systemctl: ask, unitFile }: ServiceManager, port: number): Promise<boolean> {
  const unit = (await unlessMissing(readFile(unitFile, 'utf8'))) ?? '';
  if (/"--listen" "\S+:(\d+)"/.exec(unit)?.[1] !== String(port)) return false;
  return ask('is-active', '--quiet', UNIT).then(
    () => true,
    () => false,
  );
}

/** Sends no secret, because another program may have got the port. */
async function answersWithin(timeoutMs: number, { address, port }: ListenAddress): Promise<boolean> {
  const signal = AbortSignal.timeout(timeoutMs);
  while (!signal.aborted) {
    const answer = await fetchPage(address, port, signal).catch(() => '');
    if (answer === PAGE) return true;
    await delay(POLL_MS);
  }
  return false;
}

/** `fetch` refuses many ports. */
async function fetchPage(host: string, port: number, signal: AbortSignal): Promise<string> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    get({ host, port, signal, agent: false }, resolve).on('error', reject);
  });
  return textOf(response);
}

function unitOf(words: readonly string[]): string {
  // systemd would expand `%` and `$`.
  const quoted = words.map((word) => JSON.stringify(word).replaceAll(/[%$]/g, '$&$&'));
  return `[Unit]
Description=Dashboard of openebs
After=docker.service

[Service]
ExecStart=/usr/bin/env docker openebs dashboard ${quoted.join(' ')}
Restart=always
RestartSec=5

[Install]
WantedBy=multi-user.target
`;
}

async function systemctl(manager: ServiceManager, ...words: string[]): Promise<void> {
  await manager.systemctl(...words).catch((cause: unknown) => {
    const remedy =
      'Without systemd, let your init system run the command with --idle never and --secret-file';
    throw new Failure(
      exitCodes.failed,
      ['--service needs systemd, which has failed:', (cause as Error).message.trim(), remedy],
      { cause },
    );
  });
}
