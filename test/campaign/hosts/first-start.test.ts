/** The first start of the plugin on a slow host. */
import { expect, onTestFinished, test } from 'vitest';
import { startProductHost } from '../../support/product.js';

/** Longer than Docker's lookups before a create and a call to etcd may take together. */
const SLOW_SECONDS = 32;

test('the first create waits for an etcd that starts slowly', async () => {
  const host = await startProductHost({ name: 'slow', skipsWait: true });
  onTestFinished(() => host.close());
  await host.shellOk('until pkill -STOP -x etcd; do sleep 0.005; done');
  const [created] = await Promise.all([
    host.docker('volume', 'create', '--driver', 'openebs', '-o', 'size=100M', 'db'),
    host.shellOk(`sleep ${String(SLOW_SECONDS)}; pkill -CONT -x etcd`),
  ]);
  expect(created).toMatchObject({ code: 0, stderr: '' });
});
