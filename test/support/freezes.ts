/**
 * Stops a snapshot in the middle of its freeze, and finds out whether a volume is frozen. For hosts with fail
 * points.
 */
import { expect } from 'vitest';
import { openebs } from './cli.js';
import { arm, hasFired, type Order } from './crash.js';
import { type Result, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { inside } from './product.js';

/** A snapshot whose volume is frozen. */
export interface StoppedSnapshot {
  readonly command: Promise<Result>;
}

/**
 * Begins a snapshot on `asking`, and stops it on `storing` before its capture.
 * @param action `wait`: the plugin goes on renewing the freeze, until `disarm`. `kill`: it hangs until it is
 * killed
 */
export async function stopInFreeze(
  storing: LabHost,
  action: Order['action'],
  words: string,
  asking = storing,
): Promise<StoppedSnapshot> {
  arm(storing, { action, point: 'before snapshot capture' });
  const command = openebs(asking, `snapshot create --yes ${words}`);
  const early = command.then(({ stderr }) => expect.fail(`the command has ended: ${stderr}`));
  await Promise.race([waitFor('the volume is frozen', () => hasFired(storing), { everyMs: 20 }), early]);
  return { command };
}

/** Returns the path of a container's /data on its host. It also works while the plugin does not run. */
export async function dataOf(host: LabHost, container: string): Promise<string> {
  return `/proc/${await host.ok('inspect', '--format', '{{.State.Pid}}', container)}/root/data`;
}

/** The kernel refuses a second freeze. */
export async function expectFrozen(host: LabHost, data: string): Promise<void> {
  expect((await host.shell(`fsfreeze -f ${data} && fsfreeze -u ${data}`)).stderr).toContain('busy');
}

/** Resolves when a container has written to its volume, which it cannot while that is frozen. */
export async function untilWritten(host: LabHost, container: string): Promise<void> {
  await inside(host, container, 'date >> /data/log');
}

/** Returns the IDs of the process that holds the one freeze of a host, and of its witness. */
export async function freezeProcesses(host: LabHost): Promise<[holder: string, witness: string]> {
  const listed = await host.shellOk(
    `for pid in $(pgrep -f '^[^ ]*openebs-mounter freeze'); do cut -d' ' -f1,4 /proc/$pid/stat; done`,
  );
  const found = listed.split('\n').map((line) => line.split(' '));
  const [witness = '', holder = ''] = found.find(([, parent]) => found.some(([pid]) => pid === parent)) ?? [];
  expect(found).toHaveLength(2);
  return [holder, witness];
}
