/** A rollback changes only its own project. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import type { LabHost } from '../../support/lab.js';

const ROLLBACK = 'docker openebs snapshot rollback --yes -p';
const volume = { driver: 'openebs', driver_opts: { size: '64M' } };

let host: LabHost;

/** Gives the tag to a new image, as a pull does. */
async function pull(version: string): Promise<void> {
  const id = await host.ok('create', 'lab');
  await host.ok('commit', '--change', `ENV VERSION=${version}`, id, 'common');
  await host.ok('rm', id);
}

describe.skipIf(whyNoConda !== null)('the rollback of a project', () => {
  beforeAll(async () => {
    host = await startApplicationHost('neighbours');
  });

  afterAll(() => host.close());

  it('leaves the tag and the network of others, and names those who share a volume', async () => {
    const [shop, blog] = [new Application(host, 'shop'), new Application(host, 'blog')];
    const app = { ...idleService({ image: 'common', volumes: ['data:/data'] }), network_mode: undefined };
    await pull('1');
    await shop.write({ 'compose.yaml': { services: { app }, volumes: { data: volume } } });
    await shop.run('docker compose up -d; docker openebs snapshot create -p shop good --yes');
    await pull('2');
    const added = { services: { app: { ...app, networks: ['front'] } }, networks: { front: {} } };
    await shop.write({ 'compose.yaml': { ...added, volumes: { data: volume } } });
    await blog.write({ 'compose.yaml': { services: { app: idleService({ image: 'common:latest' }) } } });
    await shop.run('docker compose up -d');
    await blog.run(`docker compose up -d
      docker run -d --name report --network shop_front -v shop_data:/data lab sleep 1000; docker kill report`);

    const printed = await shop.run(`${ROLLBACK} shop`);
    expect(printed).toContain('the tag common stays with the newer image, because project blog uses it');
    expect(printed).toContain('volume shop_data gets its older data for container report too');
    expect(await shop.inside('app', 'echo $VERSION')).toBe('1');
    const later = await shop.run('docker openebs snapshot create -p shop later --yes --format json');
    expect(later).toMatch(/"images":\s*\[\s*"common"\s*\]/);
    await blog.run('docker compose up -d; docker start report');
    expect(await blog.inside('app', 'echo $VERSION')).toBe('2');
  });
});
