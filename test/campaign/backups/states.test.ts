/** A restore takes the backup of a state that worked, and a backup says what it lacks. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { addLocalRepository, backUp, type LocalRepository } from '../../support/backups.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createSequence } from '../../support/sequence.js';

const PLAN = 'docker openebs backup restore --project site --files replace --dry-run';
const PHOTOS = '/srv/tank/photos';

describe.skipIf(whyNoConda !== null)('the backups of a protected project', () => {
  const it = createSequence();
  let host: LabHost;
  let repository: LocalRepository;
  let site: Application;
  const list = () => site.run('docker openebs backup ls --project site');
  const status = async () => (await site.try('docker openebs status')).stdout;
  const newestId = async () => (await list()).split('\n').at(-1)!.slice(0, 8);
  const isIdle = async () => !(await site.run('docker openebs operation ls')).includes('running');

  beforeAll(async () => {
    host = await startApplicationHost('states');
    repository = await addLocalRepository(host);
    site = new Application(host, 'site');
    const healthcheck = { test: ['CMD-SHELL', 'test ! -e /data/bad'], interval: '3s', retries: 1 };
    const app = idleService({ volumes: ['./data:/data', `${PHOTOS}:/photos`], healthcheck });
    await site.write({ 'compose.yaml': { services: { app } }, 'data/order': 'tea\n' });
    await site.run(`mkdir -p /var/lib/tank/photos /srv/tank; mount --bind /var/lib/tank /srv/tank
      head -c 3000000 /dev/urandom >${PHOTOS}/holiday; docker compose up -d
      docker openebs project protect --yes --convert ./data --keep ${PHOTOS} -o size=64M -o snapshots=none`);
    await waitFor('it has a backup', async () => (await list()).includes('working') && isIdle(), {
      everyMs: 5000,
    });
  }, 3 * LONG_WAIT_MS);

  afterAll(() => host.close());

  it('are passed over while it does not work', async () => {
    const good = await newestId();
    await site.run('docker openebs snapshot create -p site good --yes; touch data/bad');
    await waitFor('it has failed', async () => (await status()).includes('is unhealthy'), { everyMs: 3000 });
    await backUp(host, '--project site');
    expect(await list()).toMatch(/broken$/);
    const plan = await site.run(PLAN);
    expect(plan).toMatch(new RegExp(`^${good} +\\(files of site\\)`, 'm'));
    expect(plan).toMatch(new RegExp(`^\\w{8} +site_photos-\\w+ +\\d{4}-.* directory ${PHOTOS}$`, 'm'));
    expect(plan).toContain(`did not work then. To take it: --at ${await newestId()}`);
  });

  it('follow a rollback, and say which state it has given up', async () => {
    await site.run('docker openebs snapshot rollback -p site --at good --yes');
    const hasFollowed = async () => /rolled back\n.*working$/.test(await list()) && isIdle();
    await waitFor('a backup has followed', hasFollowed, { everyMs: 5000 });
    expect(await site.run(PLAN)).not.toContain('passed over');
    expect(await repository.run('restic dump latest /data/order --host site_data')).toBe('tea');
  });

  it('fail while the disk of a directory is absent', async () => {
    await site.run(`docker compose stop; umount /srv/tank; mkdir ${PHOTOS}; docker compose start`);
    expect(await site.try('docker openebs backup create -p site --yes')).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('no disk is mounted at /srv/tank,') as string,
    });
    await site.run('docker compose stop; mount --bind /var/lib/tank /srv/tank; docker compose start');
  });

  it('report an emptied directory, and a disk inside of a converted one', async () => {
    await site.run(
      `rm ${PHOTOS}/holiday; mkdir data/films /var/lib/films; mount --bind /var/lib/films data/films`,
    );
    const { notes } = await backUp(host, '--project site');
    for (const text of [notes.join('\n'), await status()]) {
      expect(text).toMatch(/site_photos-\w+ has shrunk/);
      expect(text).toContain('no backup has /srv/site/data/films');
    }
    await site.run('docker openebs project protect site --yes --exclude /srv/site/data/films');
    expect(await status()).not.toContain('no backup has');
    await backUp(host, '--project site');
    await site.run(`docker compose down; umount data/films
      docker openebs backup restore --project site --files replace --yes; test -s ${PHOTOS}/holiday`);
  });

  it('tell --all that a volume was deleted', async () => {
    await site.run(`for name in old new; do
      docker volume create -d openebs -o size=32M $name; docker openebs backup create $name --yes; docker volume rm $name
    done`);
    const plan = await site.run('docker openebs backup restore --all --dry-run');
    expect(plan).toContain('new volume new');
    expect(plan).toContain('volume old is not restored, because it was deleted');
  });
});
