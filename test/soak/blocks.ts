import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { failure } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume } from '../support/product.js';
import type { Workload } from './workload.js';

const script = readFileSync(join(import.meta.dirname, 'blocks.pl'), 'utf8');
export const whereBlocks = (volume: string) => [
  '--network',
  'none',
  '-v',
  `${volume}:/data`,
  'soak',
  'perl',
  '-e',
  script,
];

/**
 * Starts a writer of numbered, checksummed blocks, which flushes each block before it acknowledges it: see
 * blocks.pl.
 */
export async function startBlocks(
  host: LabHost,
  name: string,
  options: Readonly<Record<string, string>>,
): Promise<Workload> {
  await createVolume(host, name, options);
  await host.ok(
    'run',
    '-d',
    '--name',
    name,
    '--restart',
    'always',
    ...whereBlocks(name),
    'write',
    '/data/blocks',
  );
  let last = 0;
  const acked = async (): Promise<number> => (last = Math.max(last, await lastAcked(host, name)));
  return {
    name,
    acked,
    check: async () => checkBlocks(host, name, await acked()),
    close: () => Promise.resolve(),
  };
}

/**
 * Returns the number of the last write that the container has acknowledged; 0 if its last lines have none.
 */
export async function lastAcked(host: LabHost, container: string): Promise<number> {
  const { stdout } = await host.docker('logs', '--tail', '3', container);
  return Math.max(0, ...[...stdout.matchAll(/^acked (\d+)$/gm)].map((found) => Number(found[1])));
}

/** Checks that a volume has all writes up to this number, and that no block is damaged. */
export async function checkBlocks(host: LabHost, volume: string, upTo: number): Promise<void> {
  const result = await host.docker(
    'run',
    '--rm',
    ...whereBlocks(volume),
    'check',
    '/data/blocks',
    String(upTo),
  );
  if (result.code === 0 && result.stdout.startsWith('ok ')) return;
  throw new Error(`${volume}, with ${String(upTo)} acknowledged writes: ${failure('the check', result)}`);
}
