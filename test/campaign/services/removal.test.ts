/**
 * Shows that a service is its folders and one line: in a copy without them, the rest compiles and passes its
 * unit tests.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, it } from 'vitest';

it.for(['backups', 'failover'])('the project works without %s', { timeout: 1_800_000 }, async (service) => {
  const script = spawn('plugin/dev/without-service.sh', [service], { stdio: 'inherit' });
  const [code] = (await once(script, 'exit')) as [number | null];
  expect(code).toBe(0);
});
