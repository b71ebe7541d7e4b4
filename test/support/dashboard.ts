/** Starts the dashboard on a lab host, and a real Chromium in the network of that host. */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type Browser, chromium } from 'playwright-core';
import { waitFor } from './exec.js';
import type { LabHost, LabProcess } from './lab.js';

const ARGS = ['--disable-gpu', '--no-proxy-server'];

export interface RunningDashboard extends LabProcess {
  readonly link: string;
  readonly origin: string;
  readonly secret: string;
}

export async function startDashboard(host: LabHost, ...options: string[]): Promise<RunningDashboard> {
  const command = host.spawn('docker', ['openebs', 'dashboard', ...options]);
  const [link, origin = '', secret = ''] = await waitFor(
    'the command prints its link',
    () => /^(http:\S+)\/#secret=(\S+)$/m.exec(command.output()) ?? false,
  );
  return { ...command, link, origin, secret };
}

export function startBrowser(host: LabHost): Promise<Browser> {
  const executablePath = join(host.dir, 'chromium');
  const script = `#!/bin/sh\nexec nsenter --net=${dirname(host.root)}/ns/net chromium "$@"\n`;
  writeFileSync(executablePath, script, { mode: 0o755 });
  // A proxy on that host can serve the names of the documentation.
  return chromium.launch({
    executablePath,
    args: [...ARGS, '--host-resolver-rules=MAP *example.com 127.0.0.1'],
  });
}

/** Starts a Chromium for a dashboard that runs in this process. */
export function startLocalBrowser(): Promise<Browser> {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium'], { encoding: 'utf8' }).trim();
  return chromium.launch({ executablePath, args: ARGS });
}
