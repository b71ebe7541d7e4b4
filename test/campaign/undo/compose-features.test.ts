/** Features of newer versions of Compose and Docker. The part `new-engine` runs this with Docker 28.5. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { isOlder } from '../../../src/docker/engine-api.js';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import type { LabHost } from '../../support/lab.js';
import { updatesOf } from '../../support/updates.js';

const volumes = { data: { driver: 'openebs', driver_opts: { size: '64M' } } };
const ROLLBACK = 'docker openebs snapshot rollback --yes -p';
/** The part `new-engine` sets an older version for the command of this machine. */
const UP = 'DOCKER_API_VERSION= docker compose up -d';

let host: LabHost;

describe.skipIf(whyNoConda !== null)('a rollback', () => {
  beforeAll(async () => {
    host = await startApplicationHost('features');
  });

  afterAll(() => host.close());

  it.for([0, 1])('undoes an update whose hook pre_start migrates, and exits with %i', async (code) => {
    const name = `hook${String(code)}`;
    const shop = new Application(host, name);
    const app = idleService({ environment: { V: '${V}' }, volumes: ['data:/data'] });
    await shop.write({ 'compose.yaml': { services: { app }, volumes }, '.env': 'V=1' });
    await shop.run('docker compose up -d; docker openebs project protect --yes -o backup=none');
    await shop.inside('app', 'echo tea >/data/order');
    // The plugin reads the project while the hook runs.
    const pre_start = [
      { command: ['sh', '-c', `echo migrated >/data/order; sleep 5; exit ${String(code)}`] },
    ];
    await shop.write({
      'compose.yaml': { services: { app: { ...app, pre_start } }, volumes },
      '.env': 'V=2',
    });
    expect((await shop.try('docker compose up -d')).code).toBe(code);
    expect((await updatesOf(host, name)).map(({ update }) => update)).toEqual([
      { services: ['app'], isLate: false },
    ]);
    await shop.run(`${ROLLBACK} ${name}`);
    expect(await shop.inside('app', 'echo $V $(cat /data/order)')).toBe('1 tea');
    expect(await shop.run('cat .env')).toBe('V=1');
    await shop.run('docker compose up -d');
    expect(await shop.inside('app', 'echo $V $(cat /data/order)')).toBe('1 tea');
  });

  it('creates a container again with its networks, and with its subpath and MAC address if the engine has these', async () => {
    const shop = new Application(host, 'same');
    const hasSubpath = !isOlder(await host.ok('version', '--format', '{{.Server.APIVersion}}'), '1.45');
    const app = {
      ...idleService({ environment: { V: '${V}' }, mac_address: '02:42:ac:11:65:43' }),
      network_mode: undefined,
      networks: { back: { aliases: ['db'], priority: 10 }, front: {} },
      volumes: [
        { type: 'volume', source: 'data', target: '/data', ...(hasSubpath && { volume: { subpath: 'a' } }) },
      ],
    };
    const init = idleService({ volumes: ['data:/data'] });
    const file = { services: { app, init }, volumes, networks: { back: {}, front: {} } };
    await shop.write({ 'compose.yaml': file, '.env': 'V=1' });
    await shop.run(`docker compose up -d init; docker exec same-init-1 mkdir /data/a
      ${UP}; docker openebs project protect --yes -o backup=none`);
    const mac = hasSubpath ? '{{.NetworkSettings.Networks.same_back.MacAddress}}' : '';
    const format = `{{json .HostConfig.Mounts}} {{json .Config.Labels}} ${mac} {{len .NetworkSettings.Networks}}`;
    const inspect = () => host.ok('inspect', '--format', format, 'same-app-1');
    const before = await inspect();
    // An older engine ignores the address in the form in which Compose 5 sends it.
    if (hasSubpath) expect(before).toMatch(/"Subpath":"a".* 02:42:ac:11:65:43 2$/);
    await shop.run(`echo V=2 >.env; ${UP}; ${ROLLBACK} same`);
    expect(await shop.inside('app', 'echo $V')).toBe('1');
    expect(await inspect()).toBe(before);
  });

  it('mounts the former image although its tag stays with another project, and so does a rehearsal', async ({
    skip,
  }) => {
    const version = await host.ok('version', '--format', '{{.Server.APIVersion}}');
    if (isOlder(version, '1.48')) skip(`a mounted image needs version 1.48 of the API, not ${version}`);
    const shop = new Application(host, 'mounting');
    const pull = (word: string) =>
      shop.run(
        `docker run --name next lab sh -c 'echo ${word} >/word'; docker commit next assets; docker rm next`,
      );
    const app = idleService({
      environment: { V: '${V}' },
      volumes: ['data:/data', { type: 'image', source: 'assets', target: '/usr/share/nginx/html' }],
      healthcheck: { test: 'grep $$V /usr/share/nginx/html/word', interval: '1s' },
    });
    await shop.write({ 'compose.yaml': { services: { app }, volumes }, '.env': 'V=old' });
    await pull('old');
    await shop.run(`${UP}; docker openebs project protect --yes -o backup=none`);
    await pull('new');
    await shop.run(`echo V=new >.env; ${UP}; docker run -d --name other assets`);
    expect(await shop.run(`${ROLLBACK} mounting`)).toContain('the tag assets stays');
    expect(await shop.inside('app', 'cat /usr/share/nginx/html/word')).toBe('old');
    await shop.run(`mkdir /var/lib/backups; docker openebs backup repo add nas /var/lib/backups
      docker openebs backup create --project mounting`);
    expect(await shop.run('docker openebs backup verify --project mounting')).toContain('healthy: app');
  });
});
