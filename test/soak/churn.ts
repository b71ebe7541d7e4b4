/** Creates and removes volumes while faults happen. */
import { LONG_WAIT_MS, failure, waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';

/**
 * Creates a volume, writes a file to it, checks the file through another mount, and removes the volume.
 * Retries each step that a fault interrupts, as a user would. A wrong checksum is not retried.
 *
 * @throws Error if the checksum is wrong, or if a step does not succeed in time
 */
export async function churnFor(host: LabHost, round: number): Promise<void> {
  const fs = (['ext4', 'xfs'] as const)[round % 2] ?? 'ext4';
  const name = `churn-${String(round)}`;

  const until = (what: string, ...args: string[]): Promise<unknown> =>
    waitFor(
      `${name} is ${what}`,
      async () => {
        await host.docker('rm', '-f', name);
        await host.ok(...args);
        return true;
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
  const inContainer = (script: string): string[] => [
    ...['run', '--name', name, '--network', 'none', '-v', `${name}:/data`, 'soak', 'sh', '-ec', script],
  ];

  await until('created', 'volume', 'create', '-d', 'openebs', '-o', 'size=400M', '-o', `fs=${fs}`, name);
  await until(
    'written',
    ...inContainer(
      'head -c 20000000 /dev/urandom >/data/file; sha256sum /data/file >/data/sum; sync /data/file /data/sum /data',
    ),
  );
  let differs = '';
  await waitFor(
    `${name} can be read`,
    async () => {
      await host.docker('rm', '-f', name);
      const read = await host.docker(...inContainer('sha256sum -c /data/sum || exit 42'));
      if (read.code === 42) differs = failure('the check of the written file', read);
      return read.code === 0;
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000, giveUp: () => differs !== '' },
  ).catch((reason: unknown) => {
    throw differs === '' ? reason : new Error(`${name}: ${differs}`);
  });
  await waitFor(
    `${name} is removed`,
    async () => {
      await host.docker('rm', '-f', name);
      const { code, stderr } = await host.docker('volume', 'rm', name);
      return code === 0 || stderr.includes('no such volume');
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000 },
  );
}
