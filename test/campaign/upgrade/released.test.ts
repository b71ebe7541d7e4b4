/**
 * Upgrades two hosts of each released commit to this build, in the middle of their life (support/life.ts),
 * and uses all that they have stored.
 */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { openebs, openebsOk } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { closeAll } from '../../support/forming.js';
import { GIB, measureImage, STATE } from '../../support/instant-pool.js';
import type { LabHost } from '../../support/lab.js';
import {
  changeFiles,
  formCluster,
  inShop,
  type Life,
  listFiles,
  live,
  openGate,
  SHOP,
  SHOP_PLACES,
  startLifeHosts,
  untilNoOperation,
  untilStandby,
} from '../../support/life.js';
import { typeOk } from '../../support/new-user.js';
import { askAdmin, inside, runOn, startWriter, verifyWritten } from '../../support/product.js';
import {
  BUILD_MS,
  registryOfCommit,
  registryOfThisBuild,
  releasedCommits,
  upgradeFrom,
} from '../../support/released.js';
import { createSequence } from '../../support/sequence.js';

if (whyNoConda !== null) console.log(`skipped: ${whyNoConda}`);

/** For a project with an override file, the command refuses, and prints indented commands. This runs them. */
async function unprotect(host: LabHost): Promise<void> {
  const hasOverrideFile = (await inShop(host, 'ls')).includes('compose.override.yaml');
  const { code, stderr } = await openebs(host, 'project unprotect shop --yes');
  if (code === 0) return;
  const steps = stderr.split('\n').filter((line) => line.startsWith('  '));
  expect(hasOverrideFile && steps.length > 0, stderr).toBe(true);
  await host.ok('tag', 'lab', 'busybox');
  await typeOk(host, steps.join('\n').replace('project unprotect shop', '$& --yes'));
}

/** Lets the pool `instant` grow for a file, and deletes that. Returns what its image took before. */
async function leavePeak(host: LabHost): Promise<number> {
  const before = (await measureImage(host)).allocatedBytes;
  await host.shellOk(`fallocate -l 2G ${STATE}/pools/instant/peak`);
  await waitFor('the image has grown', async () => (await measureImage(host)).allocatedBytes > before + GIB);
  await host.shellOk(`rm ${STATE}/pools/instant/peak`);
  return before;
}

describe.skipIf(whyNoConda !== null).each(releasedCommits)('from %s,', (commit) => {
  const step = createSequence();
  const hosts: LabHost[] = [];
  let one: LabHost;
  let two: LabHost;
  let life: Life;
  let bytesBeforePeak: number;
  // The first build has made no pool by itself.
  const hasGrowingPool = commit !== releasedCommits[0];

  beforeAll(async () => {
    ({ one, two } = await startLifeHosts(commit));
    hosts.push(one, two);
    await formCluster({ one, two });
    life = await live({ one, two });
    if (hasGrowingPool) bytesBeforePeak = await leavePeak(one);
  }, 2 * BUILD_MS);
  afterAll(() => closeAll(hosts));

  const expected = (name: string) => life.contents.get(name) ?? expect.fail(`the life has no ${name}`);
  const expectVolume = async (volume: string, content = volume, host = one) => {
    expect(await runOn(host, volume, listFiles('/data')), `${volume} has ${content}`).toBe(expected(content));
  };
  const shopFiles = () => inside(one, 'shop', listFiles(SHOP_PLACES));

  /** Upgrades one host after the other, while containers write to a volume of each. */
  async function upgradeUnderLoad(storage: string): Promise<void> {
    const volumes = ['near', 'far'];
    const writers = await Promise.all(volumes.map((volume) => startWriter(one, `writer-${volume}`, volume)));
    const waitForWriters = () => Promise.all(writers.map((writer) => writer.waitForPasses(1)));
    await waitForWriters();
    for (const host of hosts) {
      await upgradeFrom(host, storage);
      await waitForWriters();
    }
    for (const writer of writers) await writer.finish();
    await one.ok('rm', ...volumes.map((volume) => `writer-${volume}`));
    for (const volume of volumes) await verifyWritten(one, volume);
  }

  step('containers keep writing during the upgrade, and the new build reads each record', async () => {
    await upgradeUnderLoad(await registryOfThisBuild());
    for (const host of hosts) {
      const printed = await openebsOk(host, 'version');
      expect(printed).toMatch(/^docker openebs +(\S+ \(commit [0-9a-f]{8}\S*\))\nplugin +\1 on host/);
      expect(JSON.parse(await askAdmin(host, '/v1/unreadable-records'))).toEqual({ records: [] });
    }
  });

  step('the running backups succeed, start their containers again, and free their volumes', async () => {
    await openGate(one);
    await untilNoOperation(one);
    const operations = await openebsOk(one, 'operation ls');
    for (const volume of ['ledger', 'queue'])
      expect(operations).toMatch(new RegExp(`backup +${volume} +one +succeeded`));
    await waitFor('the stopped containers run again', async () => {
      const states = await one.ok('inspect', '--format', '{{.State.Status}}', 'quick', 'slow');
      return states === 'running\nrunning';
    });
    await one.ok('rm', '-f', 'ledger', 'quick', 'slow');
    for (const volume of ['ledger', 'queue']) {
      await openebsOk(one, `volume resize ${volume} 200M`);
      await openebsOk(one, `backup create ${volume} --yes`);
      await openebsOk(one, `volume rm --now ${volume}`);
      await openebsOk(one, `backup restore ${volume} --host one --yes`);
      await expectVolume(volume);
    }
  });

  step('the volumes have their files, on both hosts', async () => {
    for (const host of hosts)
      for (const volume of ['db', 'sheets', 'clone', 'moved', 'restored'])
        await expectVolume(volume, volume, host);
    expect(await shopFiles()).toBe(expected('shop'));
  });

  if (hasGrowingPool)
    step('the pool that the old build has made gives the space of a peak back', async () => {
      const isBack = async () => (await measureImage(one)).allocatedBytes < bytesBeforePeak + GIB;
      await waitFor('the disk has its space back', isBack, { everyMs: 1000 });
      expect(await shopFiles()).toBe(expected('shop'));
    });

  step('a volume comes back from the trash, and volumes roll back to their snapshots', async () => {
    await openebsOk(one, 'volume restore gone');
    await expectVolume('gone');
    for (const volume of ['db', 'sheets', 'gone']) {
      await openebsOk(two, `snapshot rollback ${volume} --at early --yes`);
      await expectVolume(volume, `${volume}@early`);
    }
  });

  step('the backup of a volume is restored', async () => {
    await openebsOk(one, `backup restore db --at ${life.backups.db} --yes`);
    await expectVolume('db', 'db backup');
  });

  step('plain restic restores the backups of the volume and of the project', async () => {
    const { db, shop } = life.backups;
    await life.repository.run(`restic restore ${db} --include /data --sparse --target /var/lib/plain
      restic restore ${shop}:/files --target /var/lib/plain/files`);
    const restored = await one.shellOk(listFiles('/var/lib/plain/data'));
    expect(restored.replaceAll('/var/lib/plain', '').split('\n').toSorted()).toEqual(
      expected('db backup').trimEnd().split('\n').toSorted(),
    );
    expect(await one.shellOk(`cat /var/lib/plain/files${SHOP}/app.conf`)).toBe('colour=blue');
  });

  step('the project rolls back to its snapshot, with its data, image and files', async () => {
    // Whether the directory that has stayed one is in the snapshot depends on the build that took it.
    const ofVolumes = (list: string) => list.split('\n').filter((line) => !line.includes('/media/'));
    await openebsOk(one, 'snapshot rollback --project shop --at good --yes');
    expect(ofVolumes(await shopFiles())).toEqual(ofVolumes(expected('shop@good')));
    expect(await one.ok('inspect', '--format', '{{.Image}}', 'shop')).toBe(life.goodImage);
    expect(await inShop(one, 'cat .env')).toBe('TAG=1\n');
  });

  step('the project is restored from its backup', async () => {
    await inShop(
      one,
      `docker compose down
      rm app.conf
      docker openebs backup restore --project shop --at ${life.backups.shop} --files replace --yes
      docker compose up -d`,
    );
    expect(await shopFiles()).toBe(expected('shop backup'));
    expect(await inside(one, 'shop', 'cat /etc/app.conf')).toBe('colour=blue');
  });

  step('the cluster keeps its labels, token, schedules, notification and standby', async () => {
    expect(await openebsOk(one, 'host inspect two')).toContain('"zone": "b"');
    expect(await openebsOk(two, 'cluster token ls --quiet')).toMatch(/^\S+\n$/);
    expect(await openebsOk(two, 'backup default')).toContain('daily:7,weekly:4');
    expect(await openebsOk(two, 'placement default')).toContain('spread');
    expect(await openebsOk(two, 'volume inspect sheets')).toContain('hourly:24,daily:7');
    const received = life.notifications().length;
    await openebsOk(two, 'notify test');
    await waitFor('the webhook has the test', () => life.notifications().length > received);
    await untilStandby(two);
    expect(await openebsOk(one, 'status')).toContain('All is well.');
  });

  step('unprotect returns the data of the project to plain Docker', async () => {
    const present = await inside(one, 'shop', `${changeFiles(SHOP_PLACES)}\n${listFiles(SHOP_PLACES)}`);
    await unprotect(one);
    await inShop(one, 'docker compose down; docker compose up -d');
    expect(await shopFiles()).toBe(present);
    const mounts = '{{range .Mounts}}{{.Destination}} {{or .Driver .Source}}\n{{end}}';
    expect((await one.ok('inspect', '--format', mounts, 'shop')).split('\n')).toEqual(
      expect.arrayContaining([`/data ${SHOP}/data`, '/db local']),
    );
    expect(await inShop(one, 'stat --format %d . data | uniq')).toMatch(/^\d+\n$/);
  });

  if (commit === releasedCommits.at(-1))
    step('the hosts can go back to that commit, and forward again', async () => {
      for (const storage of [await registryOfCommit(commit), await registryOfThisBuild()]) {
        await upgradeUnderLoad(storage);
        await expectVolume('clone', 'clone', two);
        await expectVolume('moved');
      }
    });
});
