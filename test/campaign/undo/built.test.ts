/**
 * The provider with a project that builds its image. The part `new-engine` runs this with the containerd
 * image store.
 */
import { expect, it, onTestFinished } from 'vitest';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { startProductHost } from '../../support/product.js';

const file = {
  services: {
    undo: { provider: { type: 'openebs' } },
    app: { build: '.', depends_on: ['undo'], volumes: ['data:/data'] },
    // Compose 5 stops a container with a link before the provider has looked at it.
    proxy: { image: 'lab', depends_on: ['undo'], links: ['app'] },
  },
  volumes: { data: { driver: 'openebs:latest', driver_opts: { size: '64M' } } },
};

it('undoes "up --build", and starts the service that Compose has stopped for it', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await startProductHost({ bootScript: withCli() });
  onTestFinished(() => host.close());
  await installCompose(host, '5.5.1');
  const shop = new ComposeProject(host, 'srv');
  shop.write('compose.yaml', file);
  for (const version of ['old', 'new']) {
    shop.write('Dockerfile', `FROM lab\nENV VERSION=${version}\n`);
    await shop.run(`
      docker buildx version || export DOCKER_BUILDKIT=0
      docker compose up -d --build
      docker exec shop-app-1 sh -c 'echo $VERSION > /data/word'`);
  }
  await shop.run('docker openebs snapshot rollback -p shop');
  expect(await shop.run("docker exec shop-app-1 sh -c 'echo $VERSION $(cat /data/word)'")).toBe('old old');
  expect(await host.ok('inspect', '--format', '{{.State.Status}}', 'shop-proxy-1')).toBe('running');
  const containers = await shop.containers();
  expect(await shop.run('docker compose up -d')).toContain('nothing changes');
  expect(await shop.containers()).toBe(containers);
}, 600_000);
