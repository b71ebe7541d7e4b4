/**
 * Kills the plugin at random times, for CRASH_SECONDS, and calls it in parallel. CRASH_SEED repeats a run.
 */
import { expect, test } from 'vitest';
import { waitForPluginRestart } from '../../support/crash.js';
import { displaceDataFile } from '../../support/displaced-file.js';
import { sleep, waitFor } from '../../support/exec.js';
import { driverCall, statusOf } from '../../support/product.js';
import { createRandom } from '../../support/random.js';
import { type Call, type PlannedCall, runClients, unexplained } from '../../support/volume-history.js';
import {
  createContainer,
  DETACHED_MS,
  expectModel,
  host,
  type Operation,
  read,
  run,
  seed,
  socket,
  useCrashHost,
  waitUntilDetached,
  write,
} from './lifecycle.js';

const randomSeconds = Number(process.env['CRASH_SECONDS'] ?? '15');

useCrashHost();

test(
  'when the plugin is killed at random times, repeated operations succeed, the data is kept and nothing is left behind',
  async () => {
    const random = createRandom(seed);
    console.log(`CRASH_SEED=${String(seed)} CRASH_SECONDS=${String(randomSeconds)}`);
    const until = Date.now() + randomSeconds * 1000;
    const written: string[] = [];
    while (Date.now() < until) {
      const name = `life-random-${String(written.length)}`;
      await expectSuccess('create', name);
      await createContainer(name);
      const kills = killAfter(100 + random.below(3000));
      for (const operation of ['mount', 'unmount'] as const) await run[operation](name);
      await kills;
      await expectSuccess('mount', name);
      await write(name);
      await host.ok('rm', '-f', `c-${name}`);
      written.push(name);
    }
    for (const name of written) {
      // A mount whose reply was lost is still counted. Wait for the detach, so that the volume is really
      // mounted again.
      await waitUntilDetached(name, DETACHED_MS);
      await createContainer(name);
      await expectSuccess('mount', name);
      expect(await read(name), `CRASH_SEED=${String(seed)} ${name}`).toBe('kept');
      await host.ok('rm', '-f', `c-${name}`);
      const kills = killAfter(random.below(800));
      await run.remove(name);
      await kills;
      await expectSuccess('remove', name);
    }
    await expectModel('remove', `CRASH_SEED=${String(seed)}`);
  },
  300_000 + randomSeconds * 3000,
);

test('when the backing file is replaced while the plugin is down, the status has an error until the file is back', async () => {
  const name = 'life-replaced-0';
  await expectSuccess('create', name);
  await createContainer(name);
  await expectSuccess('mount', name);
  await write(name);
  await displaceDataFile(host, name, 'copy', () => killAfter(0));
  await waitFor('the error disappears', async () => (await statusOf(host, name)).error === '', {
    ignoreErrors: true,
  });
  await host.ok('restart', '-t', '0', `c-${name}`);
  expect(await read(name)).toBe('kept');
  await host.ok('rm', '-f', `c-${name}`);
  await expectSuccess('remove', name);
  await expectModel('remove', 'after a replaced backing file');
});

async function expectSuccess(operation: Operation, name: string): Promise<void> {
  const { code, stderr } = await run[operation](name);
  if (operation === 'remove' && stderr.includes('no such volume')) return;
  expect(code, `CRASH_SEED=${String(seed)} ${operation} ${name}: ${stderr}`).toBe(0);
}

async function killAfter(delayMs: number): Promise<void> {
  await sleep(delayMs);
  await waitForPluginRestart(host, await host.killPlugin(), socket);
}

test.each([2, 10])(
  'parallel calls of %i clients to one and to three volumes are linearizable',
  async (count) => {
    const random = createRandom(seed);
    const oneOf = <T>(items: readonly T[]): T => items[random.below(items.length)]!;
    const kinds = ['create', 'create', 'mount', 'mount', 'unmount', 'unmount', 'remove', 'get'] as const;
    for (const volumes of [['one'], ['one', 'two', 'three']]) {
      const clients = Array.from({ length: count }, (_, client) =>
        Array.from({ length: (volumes.length === 1 ? 20 : 30) / count }, (): PlannedCall => ({
          volume: oneOf(volumes),
          operation: oneOf(kinds),
          mountId: oneOf(['shared', `m${String(client)}`]),
        })),
      );
      const history = await runClients(clients, askDriver);
      for (const [volume, calls] of history)
        expect(unexplained(calls), `CRASH_SEED=${String(seed)} ${volume}`).toBeNull();
      await unmountAndRemove(history);
    }
    await expectModel('remove', `CRASH_SEED=${String(seed)}`);
  },
);

interface DriverAnswer {
  readonly Err?: string;
  readonly Volume?: { readonly Status: { readonly mountsHere: number } };
}

/** Calls the driver and translates the answer to an outcome of volume-history.ts. */
async function askDriver({ volume, operation, mountId }: PlannedCall): Promise<string> {
  const method = operation.charAt(0).toUpperCase() + operation.slice(1);
  const body = { Name: volume, ID: mountId, ...(operation === 'create' ? { Opts: { size: '64M' } } : {}) };
  const answer = (await driverCall(host, method, body)) as DriverAnswer;
  const error = answer.Err ?? '';
  if (error.includes('does not exist')) return operation === 'get' ? 'absent' : 'not_found';
  if (/may be starting|is in use/.test(error)) return 'in_use';
  if (error !== '') return error;
  if (operation !== 'get') return 'ok';
  return String(answer.Volume?.Status.mountsHere);
}

/** Repeats an unmount for each mount, and removes the volumes. */
async function unmountAndRemove(history: ReadonlyMap<string, readonly Call[]>): Promise<void> {
  for (const [volume, calls] of history) {
    for (const { operation, mountId } of calls) {
      if (operation === 'mount') await driverCall(host, 'Unmount', { Name: volume, ID: mountId });
    }
    const { Err } = await driverCall(host, 'Remove', { Name: volume });
    expect(Err, `remove volume ${volume}`).toBe('');
  }
}
