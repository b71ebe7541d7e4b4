/**
 * A workload that needs new space all the time: it writes files, flushes them, and replaces the oldest. It
 * shows whether a write was refused although the pool had space, and whether the volume has all of its space
 * again after a shortage.
 */
import { waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume, inside } from '../support/product.js';
import type { Workload } from './workload.js';

const script = `
  n=0
  while :; do
    n=$((n + 1))
    if dd if=/dev/zero of=/data/file$((n % 40)) bs=1M count=5 conv=fsync 2>/tmp/error; then echo "written $n"
    elif grep -q "No space" /tmp/error; then echo "refused $n"
    else cat /tmp/error; exit 1
    fi
    sleep 0.2
  done`;

/** For the journal and for what a file system needs to describe 200 MB of files. */
const SLACK_KB = 64 * 1024;

export interface Growth extends Workload {
  /** How many writes have failed because there was no space. */
  refused(): Promise<number>;
}

export async function startGrowth(
  host: LabHost,
  name: string,
  options: Readonly<Record<string, string>>,
): Promise<Growth> {
  await createVolume(host, name, options);
  const where = ['--network', 'none', '-v', `${name}:/data`];
  await host.ok('run', '-d', '--name', name, '--restart', 'always', ...where, 'lab', 'sh', '-c', script);
  const count = async (what: string): Promise<number> => {
    const { stdout } = await host.docker('logs', name);
    return stdout.split(`${what} `).length - 1;
  };
  /** Space that the volume reports as used, without its files. */
  const lostKb = async (): Promise<number> => {
    const [used = '', files = ''] = (
      await inside(host, name, 'df -k --output=used /data | tail -n 1; du -sk /data | cut -f 1')
    ).split('\n');
    return Number(used) - Number(files);
  };
  const empty = await lostKb();
  return {
    name,
    acked: () => count('written'),
    refused: () => count('refused'),
    async check() {
      let lost = 0;
      await waitFor(`${name} has all of its space`, async () => (lost = await lostKb()) < empty + SLACK_KB, {
        everyMs: 1000,
        ignoreErrors: true,
      }).catch((reason: unknown) => {
        throw new Error(
          `${name} has ${String(Math.round((lost - empty) / 1024))} MiB less space than at first`,
          {
            cause: reason,
          },
        );
      });
    },
    close: () => Promise.resolve(),
  };
}
