/** On a new host without enough disk space for etcd, etcd starts as soon as there is space. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { LONG_WAIT_MS, sleep, waitFor } from '../../support/exec.js';
import { admin } from '../../support/forming.js';
import { startLabHost } from '../../support/lab.js';
import { createVolume, installPlugin, runOn } from '../../support/product.js';

interface Health {
  readonly problems: Readonly<Record<string, string>>;
}

/** Long enough for several failed starts of etcd. Each can leave different files behind. */
const FAILED_STARTS_MS = 5000;

test.each([
  ['only for a part of its database', '8k'],
  ['for its database but not for its log', '1m'],
])('etcd starts as soon as there is space on a disk that had space %s', async (_, size) => {
  const host = await startLabHost({ name: 'new', plugin: true });
  try {
    const data = join(host.lib, 'openebs/etcd');
    mkdirSync(data, { recursive: true, mode: 0o700 });
    await host.shellOk(`mount -t tmpfs -o size=${size},mode=700 openebs-volatile /var/lib/openebs/etcd`);
    await installPlugin(host, { skipsWait: true });
    const problem = await waitFor(
      'the plugin reports that etcd does not run',
      async () => (await admin<Health>(host, 'GET', '/v1/health')).problems['etcd'],
      { ignoreErrors: true },
    );
    console.log(problem);
    await sleep(FAILED_STARTS_MS);
    expect((await host.docker('volume', 'create', '-d', 'openebs', 'early')).code).not.toBe(0);
    await host.shellOk('mount -o remount,size=300M /var/lib/openebs/etcd');
    await waitFor(
      'a volume can be created',
      () => createVolume(host, 'db', { size: '100M' }).then(() => true),
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
    expect(await runOn(host, 'db', 'echo word > /data/word; cat /data/word')).toBe('word');
  } finally {
    await host.close();
  }
});
