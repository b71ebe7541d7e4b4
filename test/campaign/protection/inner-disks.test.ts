/** A disk that a user has mounted inside of a converted directory stays mounted. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createSequence } from '../../support/sequence.js';

const ROLLBACK = 'docker openebs snapshot rollback -p site --at good --yes';
const RESTORE = 'docker openebs backup restore --project site --files replace --yes';
const READ = 'echo $(cat data/order data/my?files/photo data/my?files/raw/film)';

describe.skipIf(whyNoConda !== null)('a disk inside of a converted directory', () => {
  const it = createSequence();
  let host: LabHost;
  let site: Application;
  const startedAt = () => host.ok('inspect', '--format', '{{.State.StartedAt}}', 'site-app-1');

  /** Also gives the volume newer data for the next test. */
  async function expectDisksWith(order: string): Promise<void> {
    const wanted = `${order} holiday wedding`;
    expect([await site.run(READ), await site.inside('app', READ.replaceAll('data/', '/data/'))]).toEqual([
      wanted,
      wanted,
    ]);
    // On a lab host, /srv is a second path of that directory.
    const mounts = await site.run('grep " - tmpfs disk" /proc/self/mountinfo | grep -v /var/lib/srv/');
    expect(mounts.split('\n')).toEqual([expect.stringContaining('noexec'), expect.stringContaining('/raw')]);
    await site.run('echo cake >data/order');
  }

  beforeAll(async () => {
    host = await startApplicationHost('disks', {}, undefined, startCrashHost);
    site = new Application(host, 'site');
    const app = idleService({ volumes: ['./data:/data', './media:/media'] });
    await site.write({ 'compose.yaml': { services: { app } }, 'data/order': 'tea\n', 'media/song': 'old' });
    // Neither the snapshot nor the backup has the mountpoint.
    await site.run(`docker compose up -d; mkdir ${host.dir}/repository
      echo password-of-the-test | docker openebs backup repo add nas ${host.dir}/repository --password-file - --create
      docker openebs project protect --yes --convert ./data --keep ./media -o size=64M -o backup=none
      docker openebs snapshot create -p site good --yes; docker openebs backup create -p site --yes
      echo cake >data/order; cd data
      mkdir 'my files'; mount -t tmpfs -o noexec disk 'my files'; cd 'my files'; echo holiday >photo
      mkdir raw; mount -t tmpfs disk raw; echo wedding >raw/film`);
  }, 3 * LONG_WAIT_MS);

  afterAll(() => host.close());

  it('stays through the rollback of the project, whose plan names it', async () => {
    expect(await site.run(ROLLBACK)).toMatch(/keeps +the present data of .*\/srv\/site\/data\/my files/);
    await expectDisksWith('tea');
  });

  it('stays although the plugin is killed while the volume is away', async () => {
    await killAt(host, 'after a path is unmounted', () => site.run(ROLLBACK));
    await expectDisksWith('tea');
  });

  it('stays through a restore', async () => {
    await site.run('docker openebs backup restore site_data --restart');
    await expectDisksWith('tea');
  });

  it('is refused before anything stops if it cannot come back', async () => {
    await site.run('touch data/key /run/key; mount --bind /run/key data/key');
    const before = await startedAt();
    for (const command of [
      ROLLBACK,
      'docker openebs backup restore site_data --restart',
      'docker openebs project unprotect site --yes',
    ]) {
      const { code, stdout } = await site.try(command);
      expect(stdout, command).toMatch(/the mount at \S+\/data\/key .* it is a single file/);
      expect([code, await startedAt()], command).toEqual([1, before]);
    }
    await site.run('umount data/key');
    await expectDisksWith('cake');
  });

  it('is not set aside with a plain directory that a restore would replace', async () => {
    await site.run(
      'mkdir media/usb; mount -t tmpfs usb media/usb; echo new >media/usb/song; docker compose stop',
    );
    const { stdout } = await site.try(RESTORE);
    expect(stdout).toMatch(/media is not restored, because a disk is mounted in it at \S+\/media\/usb/);
    expect(await site.run('cat media/usb/song')).toBe('new');
    await site.run('umount media/usb; docker compose start');
    await expectDisksWith('tea');
  });

  it('stays through unprotect', async () => {
    await site.run('docker openebs project unprotect site --yes');
    expect((await site.try('mountpoint data')).code).not.toBe(0);
    await expectDisksWith('cake');
  });
});
