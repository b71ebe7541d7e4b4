/** Compares the rollback of a project with the update that it undoes. */
import { afterAll, beforeAll, test } from 'vitest';
import { withCli } from '../support/cli.js';
import { ComposeProject } from '../support/compose-project.js';
import type { LabHost } from '../support/lab.js';
import { startProductHost } from '../support/product.js';
import { makeSharingPool } from '../support/snapshots.js';
import { atMost, median, report, sized, timedMs } from './table.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'projects', bootScript: withCli() });
  await makeSharingPool(host, 'instant');
});

afterAll(async () => {
  await host.close();
  report('projects');
});

test('measures the rollback of three services', async () => {
  const shop = new ComposeProject(host, 'srv');
  const names = ['db', 'cache', 'web'];
  const serviceOf = (name: string) => ({
    image: 'lab',
    environment: ['VERSION=${VERSION}'],
    volumes: [`${name}:/data`],
  });
  shop.write('docker-compose.yml', {
    services: Object.fromEntries(names.map((name) => [name, serviceOf(name)])),
    volumes: Object.fromEntries(
      names.map((name) => [
        name,
        { driver: 'openebs:latest', driver_opts: { size: '64M', pool: 'instant' } },
      ]),
    ),
  });
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  shop.write('.env', 'VERSION=1\n');
  await shop.run(`${compose} up -d; docker openebs project snapshot shop --yes`);
  const [updates, rollbacks]: [number[], number[]] = [[], []];
  for (let round = 0; round < sized(5, 1); round += 1) {
    shop.write('.env', 'VERSION=2\n');
    updates.push(await timedMs(() => shop.run(`${compose} up -d`)));
    rollbacks.push(await timedMs(() => shop.run('docker openebs project rollback shop')));
  }
  atMost('rollback of a project of three services', median(rollbacks), {
    unit: 'ms',
    bar: median(updates) + 3000,
    yardstick: `compose up, ${median(updates).toFixed(0)} ms, plus 3 s`,
  });
});
