/** A project with many small mounts, which share a snapshot of restic, in two repositories. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { addRepository, makeDirectoryPlace } from '../../support/backup-servers.js';
import { addLocalRepository, type LocalRepository } from '../../support/backups.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createSequence } from '../../support/sequence.js';

const MOUNTS = [
  './conf:/m/conf',
  './conf/inner:/m/inner',
  './app.ini:/m/app.ini',
  './empty:/m/empty',
  'queue:/m/queue',
];
const PLACES = 'conf app.ini empty /var/lib/docker/volumes/mail_queue/_data';
const DESCRIBE = `find ${PLACES} -printf '%p %m %U\\n' | sort; grep -r . ${PLACES} | sort`;

describe.skipIf(whyNoConda !== null)('the backups of small mounts', () => {
  const it = createSequence();
  let host: LabHost;
  let repository: LocalRepository;
  let mail: Application;
  const status = async () => (await mail.try('docker openebs status')).stdout;

  beforeAll(async () => {
    host = await startApplicationHost('many-mounts');
    repository = await addLocalRepository(host);
    await addRepository(host, 'second', await makeDirectoryPlace(host, '/var/lib/second'));
    mail = new Application(host, 'mail');
    await mail.write({
      'compose.yaml': { services: { app: idleService({ volumes: MOUNTS }) }, volumes: { queue: {} } },
      'conf/main.cf': 'main\n',
      'conf/inner/key': 'key\n',
      'app.ini': 'ini\n',
    });
    await mail.run(`mkdir empty; chown 70 conf/inner app.ini; chmod 710 conf/inner; docker compose up -d
      docker compose exec -T app sh -c 'echo letter >/m/queue/1'
      docker openebs project protect --yes ${MOUNTS.slice(0, -1)
        .map((one) => `--keep ${one.split(':')[0]!}`)
        .join(' ')} --keep mail_queue \\
        -o snapshots=none -o backup-repo=main,second`);
    const hasBoth = async () =>
      /also in second\W+20/.test(await mail.run('docker openebs project inspect mail'));
    await waitFor('both repositories have a backup', hasBoth, { everyMs: 5000 });
    // The check of the repository follows, and its jobs would count.
    await waitFor(
      'no backup runs',
      async () => !(await mail.run('docker openebs operation ls')).includes('running'),
    );
  }, 3 * LONG_WAIT_MS);

  afterAll(() => host.close());

  it('share one snapshot, which plain restic restores', async () => {
    expect((await repository.run('restic list snapshots')).split('\n')).toHaveLength(2);
    const jobs = await mail.run(`since=$(date +%s.%N); docker openebs backup create -p mail --repo main --yes
      docker events --since $since --until $(date +%s.%N) -f event=start`);
    // The ID of the repository, its list, the small mounts, and the Compose files.
    expect(jobs.match(/name=openebs-job-restic/g)).toHaveLength(4);
    await repository.run('restic restore latest:/data --host directories-mail --target /var/lib/plain');
    expect(
      await mail.run('cd /var/lib/plain; cat mail_app.ini-*/app.ini mail_inner-*/key mail_queue/1'),
    ).toBe('ini\nkey\nletter');
  });

  it('go to the second repository while the first is away, and come back from it', async () => {
    await mail.run('echo newer >>conf/main.cf; mv /var/lib/backups /var/lib/away');
    const before = await mail.run(DESCRIBE);
    expect(await mail.try('docker openebs backup create -p mail --yes')).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('the backup in repository main has failed') as string,
    });
    expect(await status()).toContain('its backup in repository main failed');
    await mail.run(`docker compose down -v; rm -r conf app.ini empty
      docker openebs backup restore --project mail --repo second --files replace --yes; docker compose up -d`);
    expect(await mail.run(DESCRIBE)).toBe(before);
    await mail.run('mv /var/lib/away /var/lib/backups; docker openebs backup create -p mail --yes');
    expect(await status()).not.toContain('its backup');
  });

  it('are missed within a minute if their directory is wiped', async () => {
    await mail.run('rm -r /var/lib/second/*');
    await waitFor('status says so', async () => (await status()).includes('repository second'), {
      everyMs: 5000,
    });
  });
});
