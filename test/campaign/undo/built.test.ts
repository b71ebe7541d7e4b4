/** A project that builds its image. The part `new-engine` runs this with the containerd image store. */
import { expect, it, onTestFinished } from 'vitest';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { startProductHost } from '../../support/product.js';

const file = {
  services: {
    app: { build: '.', volumes: ['data:/data'] },
    // Compose 5 stops a container with a link before it creates the new one.
    proxy: { image: 'lab', links: ['app'] },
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
  const deploy = async (version: string) => {
    shop.write('Dockerfile', `FROM lab\nENV VERSION=${version}\n`);
    await shop.run(`
      docker buildx version || export DOCKER_BUILDKIT=0
      docker compose up -d --build
      docker exec shop-app-1 sh -c 'echo $VERSION > /data/word'`);
  };
  await deploy('first');
  await shop.run('docker openebs project protect shop --yes -o backup=none');
  // No earlier snapshot has the image of the second version.
  await deploy('old');
  await deploy('new');
  await shop.run('docker system prune --all --force --filter label=com.docker.compose.project=shop');
  expect(await shop.run('docker openebs snapshot rollback -p shop --yes 2>&1')).toMatch(
    /the build context \S+ is still the newer one/,
  );
  expect(await shop.run("docker exec shop-app-1 sh -c 'echo $VERSION $(cat /data/word)'")).toBe('old old');
  expect(await host.ok('inspect', '--format', '{{.State.Status}}', 'shop-proxy-1')).toBe('running');
  const containers = await shop.containers();
  await shop.run('docker compose up -d');
  expect(await shop.containers()).toBe(containers);
}, 600_000);
