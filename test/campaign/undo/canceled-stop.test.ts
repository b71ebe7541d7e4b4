/**
 * The engine goes on with a stop whose caller is gone, and shows the container as running until the stop has
 * ended.
 */
import { expect, it, onTestFinished } from 'vitest';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { inside, startProductHost } from '../../support/product.js';

/** Notes the signal to stop, and runs on until the engine kills it. */
const SLOW_TO_STOP = 'rm -f /stopping; trap "touch /stopping" TERM; while :; do sleep 0.1; done';

it('a container runs again if a rollback is canceled while the container is slow to stop', async ({
  skip,
}) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await startProductHost({ name: 'slow-stop', bootScript: withCli() });
  onTestFinished(() => host.close());
  await installCompose(host, '5.5.1');
  const shop = new ComposeProject(host, 'srv');
  const db = {
    image: 'lab',
    command: ['sh', '-c', SLOW_TO_STOP],
    stop_grace_period: '20s',
    volumes: ['data:/data'],
  };
  shop.write('compose.yaml', {
    services: { db },
    volumes: { data: { driver: 'openebs', driver_opts: { size: '64M' } } },
  });
  await shop.run('docker compose up -d && docker openebs snapshot create -p shop');
  await inside(host, 'shop-db-1', 'echo new > /data/word');
  const startedAt = () => host.ok('inspect', '-f', '{{.State.StartedAt}}', 'shop-db-1');
  const before = await startedAt();

  const rollback = shop.try('docker openebs snapshot rollback -p shop --yes');
  await waitFor(
    'the container is told to stop',
    async () => (await host.docker('exec', 'shop-db-1', 'ls', '/stopping')).code === 0,
  );
  const [id = ''] =
    /^\w+(?= +project rollback .* running)/m.exec(await shop.run('docker openebs operation ls')) ?? [];
  await shop.run(`docker openebs operation cancel ${id}`);
  expect((await rollback).stdout).toContain('was canceled');
  expect(await startedAt()).not.toBe(before);
  expect(await inside(host, 'shop-db-1', 'cat /data/word')).toBe('new');
});
