/** The backups of a project whose directory has become a volume at its own path. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { killAt, startCrashHost } from '../../support/crash.js';
import { execOk, LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createSequence } from '../../support/sequence.js';
import { POOLS } from '../../support/snapshots.js';

const RESTORE = 'docker openebs backup restore --project shop --files replace --yes';
const FILES = '/data/file /anonymous/file';

describe.skipIf(whyNoConda !== null)('a converted directory', () => {
  const it = createSequence();
  let hosts: LabHost[] = [];
  let fresh: LabHost;
  let shop: Application;
  let addRepository: string;
  const read = () => shop.inside('app', `echo $(cat ${FILES})`);
  const write = (text: string) => shop.inside('app', `for file in ${FILES}; do echo ${text} >$file; done`);

  function composeFile(more: object = {}): object {
    // The check fails on the live files, which are newer.
    const healthcheck = { test: ['CMD', 'grep', 'saved', '/data/file'], interval: '1s' };
    return {
      services: { app: idleService({ volumes: ['./data:/data', '/anonymous'], healthcheck }), ...more },
    };
  }

  beforeAll(async () => {
    const started = await Promise.all([
      startApplicationHost('old'),
      startApplicationHost('new', {}, undefined, startCrashHost),
    ]);
    [hosts, fresh] = [started, started[1]];
    const repository = `${fresh.dir}/repository`;
    await execOk('mkdir', [repository]);
    addRepository = `echo password-of-the-test | docker openebs backup repo add nas ${repository} --password-file -`;
    shop = new Application(started[0], 'shop');
    await shop.write({ 'compose.yaml': composeFile() });
    await shop.run('chown 1234 .; chmod 750 .; docker compose up -d');
    await write('saved');
    await shop.run(`${addRepository} --create
      docker openebs project protect shop --convert ./data --convert app:/anonymous -o backup=none --yes
      docker openebs backup create --project shop --yes`);
    await write('newer');
  }, 3 * LONG_WAIT_MS);

  afterAll(() => Promise.all(hosts.map((host) => host.close())));

  it('is rehearsed with its copy', async () => {
    expect(await shop.run('docker openebs backup verify --project shop')).toContain('healthy: app');
    expect(await read()).toBe('newer newer');
  });

  it('is restored alone while a shell is in it', async () => {
    await shop.run('exec 3<data/file; cd data; docker openebs backup restore shop_data --restart');
    expect(await read()).toBe('saved newer');
    expect(await shop.run('cat data/file')).toBe('saved');
  });

  it('is mounted on a new host, where a start has left files, although the plugin is killed', async () => {
    await hosts[0]!.powerOff();
    shop = new Application(fresh, 'shop');
    await shop.run(`${addRepository}; mkdir data; echo started >data/file`);
    let printed = '';
    await killAt(
      fresh,
      'before a restored volume gets its path',
      async () => (printed = await shop.run(RESTORE)),
    );
    expect(printed).toMatch(
      /mounted volume shop_data at \/srv\/shop\/data; .* kept in .*data\.before-restore-/,
    );
    expect(await shop.run('cat data.before-restore-*/file')).toBe('started');
    await shop.run('docker compose up -d');
    expect(await read()).toBe('saved saved');
  });

  it('is restored in place, and then in another directory with the rights of the former one', async () => {
    await write('newer');
    await shop.run(`docker compose down; cd data; ${RESTORE}; cd /srv/shop; docker compose up -d`);
    expect(await read()).toBe('saved saved');
    await shop.run(`docker compose down; ${RESTORE} --files-in /srv/copy`);
    expect(await shop.run('cat /srv/copy/shop/data/file; stat -c "%u %a" /srv/copy/shop')).toBe(
      'saved\n1234 750',
    );
    expect((await shop.try('touch data/file')).code).toBe(1);
  });

  it('keeps its mount when a directory around it is restored', async () => {
    await shop.run(RESTORE);
    await shop.write({
      'compose.yaml': composeFile({ tool: idleService({ volumes: ['.:/all'] }) }),
      note: 'saved',
    });
    await shop.run(`docker compose up -d; docker openebs backup create --project shop --yes
      docker compose down; echo newer | tee note data/file; ${RESTORE}`);
    expect(await shop.run('cat note; echo; cat data/file')).toBe('saved\nsaved');
    expect(await shop.run('cd /srv/shop.before-restore-*; cat note; ls -A data; rm -r "$PWD"')).toBe('newer');
  });

  it('gets a new volume when its pool has lost the former one', async () => {
    await shop.run(
      `rm -r ${POOLS}/instant/$(docker volume inspect -f '{{.Status.id}}' shop_data); sync -f ${POOLS}/instant`,
    );
    await fresh.powerOff();
    await fresh.powerOn();
    const forget = async () => (await shop.try('docker openebs volume forget shop_data')).code === 0;
    await waitFor('the volume is forgotten', forget, { timeoutMs: LONG_WAIT_MS });
    await shop.run(RESTORE);
    expect(await shop.run('cat data/file')).toBe('saved');
  });
});
