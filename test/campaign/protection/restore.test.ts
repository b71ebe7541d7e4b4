/** The restore of a project with each kind of place, on a host that fails meanwhile. */
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { untilUsable } from '../../support/product.js';

const FILES = '/rows/file /data/file /cache/file /single';
const RESTORE = 'docker openebs backup restore --project shop --files replace --yes';

if (whyNoConda !== null) console.warn(`skipped the faults of a project's restore: ${whyNoConda}`);

it.skipIf(whyNoConda !== null)(
  'restores a project through a power loss and a kill',
  async () => {
    const host = await applicationHost('restore', {}, '5.5.1', startCrashHost);
    const shop = new Application(host, 'shop');
    const volumes = ['rows:/rows', './data:/data', 'cache:/cache', './single:/single'];
    await shop.write({
      'compose.yaml': {
        services: { app: idleService({ volumes }) },
        volumes: { rows: { driver: 'openebs' }, cache: {} },
      },
      single: '',
    });
    await shop.run('docker compose up -d');
    await shop.inside('app', `for file in ${FILES}; do echo saved >$file; done`);
    await shop.run(
      'mkdir /srv/backups; docker openebs backup repo add nas /srv/backups; docker openebs backup create --project shop --yes',
    );
    await shop.inside('app', `for file in ${FILES}; do echo newer >$file; done`);
    await shop.run('docker compose down; echo broken >compose.yaml; sync -f /var/lib');

    // The local volume is swapped first, and then the directory.
    arm(host, { action: 'wait', point: 'before directory swap', hit: 2 });
    const restoring = shop.try(RESTORE);
    await waitFor('the directory is aside', () => Promise.resolve(hasFired(host)), {
      timeoutMs: LONG_WAIT_MS,
    });
    await host.powerOff();
    await restoring;
    disarm(host);
    await host.powerOn();
    await installCompose(host, '5.5.1');
    await untilUsable(host);
    const operations = () => shop.run('docker openebs operation ls');
    await waitFor('the restore has ended', async () => !(await operations()).includes('running'));
    expect(await operations()).toMatch(/project restore .* succeeded/);
    await shop.run('docker compose up -d');
    expect(await shop.inside('app', `echo $(cat ${FILES})`)).toBe('saved saved saved saved');
    expect(await shop.run('cat data.before-restore-*/file single.before-restore-*')).toBe('newer\nnewer');

    // The directory is a disk of its own now, and another container has the name of the project's.
    await shop.run('docker compose down; mount -t tmpfs none data; docker create --name shop-app-1 lab');
    let printed = '';
    await killAt(host, 'after directory download', async () => (printed = await shop.run(RESTORE)));
    expect(printed).toMatch(/cannot run here yet: .*shop-app-1/);
    expect(await shop.run('cat data/file; find /srv -name ".openebs-restore*"')).toBe('saved');
  },
  900_000,
);
