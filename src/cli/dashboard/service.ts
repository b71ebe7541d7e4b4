/** `dashboard --service`: lets systemd keep the dashboard running. */
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { hostPort } from '../../lib/addresses.js';
import { exitCodes, Failure, type Output } from '../command.js';
import type { ListenAddress } from './options.js';
import { readSecretFile } from './secret-file.js';

const UNIT = 'openebs-dashboard.service';
const UNIT_FILE = `/etc/systemd/system/${UNIT}`;
/** Only root can listen there, so no other user can take the place of a stopped dashboard. */
export const SERVICE_LISTEN: ListenAddress = { address: '127.0.0.1', port: 876 };
export const SERVICE_SECRET_FILE = '/etc/openebs-dashboard';

export interface ServiceSettings {
  readonly listen: ListenAddress;
  readonly url: URL | undefined;
  readonly secretFile: string;
}

/** @throws Failure if the host has no systemd, or the service does not start */
export async function installService({ listen, secretFile, url }: ServiceSettings): Promise<Output<null>> {
  const address = hostPort(listen.address, listen.port);
  const words = ['--listen', address, '--idle', 'never', '--secret-file', path.resolve(secretFile)];
  await systemctl('show', '--property=Version');
  await readSecretFile(secretFile);
  await writeFile(UNIT_FILE, unitOf([...words, ...(url ? ['--url', url.href] : [])]), { mode: 0o644 });
  await systemctl('daemon-reload');
  await systemctl('enable', UNIT);
  await systemctl('restart', UNIT);
  return {
    document: null,
    text: `${url?.href ?? `http://${address}/`}\n`,
    notes: [
      `Open this link in a browser, and enter the secret: sudo cat ${secretFile}`,
      `It starts with the host. To end that: sudo systemctl disable --now ${UNIT}`,
    ],
  };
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

async function systemctl(...words: string[]): Promise<void> {
  await promisify(execFile)('systemctl', words).catch((cause: unknown) => {
    const remedy =
      'Without systemd, let your init system run the command with --idle never and --secret-file';
    throw new Failure(
      exitCodes.failed,
      ['--service needs systemd, which has failed:', (cause as Error).message.trim(), remedy],
      { cause },
    );
  });
}
