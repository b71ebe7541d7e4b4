/** The blocks of the pages that need one host, in the order of each page. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished } from 'vitest';
import { installCephClient } from '../../support/ceph-client.js';
import { RBD_POOL, startCeph } from '../../support/ceph.js';
import { withCli } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { consulProgram, whyNoConsul } from '../../support/consul.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { registryName, repository } from '../../support/lab-seed.js';
import { startHostWithRegistry } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, startIdle, startProductHost, untilUsable } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';
import { follow, followToDashboard, on, SETTINGS, startShop, withOwnDirectories } from './reader.js';

let host: LabHost;

const type = (script: string, shows?: RegExp) => follow(host, script, shows);

/** Waits for a server that starts, or for the registrator, which works in the background. */
const untilAnswer = (request: string, text: string) =>
  waitFor(`${request} has ${text}`, async () =>
    (await host.shell(`curl -s ${request}`)).stdout.includes(text),
  );

describe.skipIf(whyNoConda !== null)('with the plugin,', () => {
  const page = createSequence();
  const read = (volume: string) => on(volume, 'cat /data/note');

  beforeAll(async () => {
    const bootScript = `${withCli()}\n${await withOwnDirectories()}`;
    host = await startProductHost({ name: 'web1', bootScript }, SETTINGS);
  });
  afterAll(() => host.close());

  page('volumes.md', async () => {
    await type(blockOf('volumes', 'volume create'));
    await type(on('db', 'echo first >/data/note'));
    await type(blockOf('volumes', 'volume inspect'), /^db +ready[^]*"usedBytes"/m);
    await type(blockOf('volumes', 'volume resize'));
    await type("docker volume inspect db --format '{{.Status.size}}'", /^400/);
    await type(blockOf('volumes', 'volume restore'));
    await type(read('db'), /^first$/m);
  });

  page('command.md', async () => {
    await type(blockOf('command', '--help'), /Common commands:[^]*Examples:/);
    await type(blockOf('command', '--filter'), /^db web1 \d+\n\{.*"web1".*\}\n\{.*"ready".*\}$/m);
    await type(`${blockOf('command', 'completion')}complete -p`, /docker/);
  });

  page('settings.md', async () => {
    await type(blockOf('settings', 'openebs set'));
    await type("docker plugin inspect openebs --format '{{.Settings.Env}}'", /LOG_LEVEL=debug/);
  });

  page('metrics.md and monitoring.md', async () => {
    await type(blockOf('metrics', 'curl'), /^openebs_\w+\{.*"db"/m);
    await type(blockOf('monitoring', 'METRICS_LISTEN'), /^openebs_/m);
  });

  page('snapshots.md', async () => {
    await type(blockOf('snapshots', 'snapshot create'), /before-update/);
    await startIdle(host, 'app', 'db');
    await type("docker exec app sh -c 'echo second >/data/note'");
    await type(blockOf('snapshots', 'snapshot rollback'), /before-rollback-/);
    await type('docker exec app cat /data/note', /^first$/m);
    await type(blockOf('snapshots', 'from=db@'));
    await type(read('db-old'), /^first$/m);
    await type(blockOf('snapshots', 'volume update'));
    await type('docker openebs volume inspect db', /hourly:24,daily:7/);
    await type(blockOf('snapshots', 'snapshot rm'));
    expect(await type('docker openebs snapshot ls db')).not.toContain('before-update');
  });

  page('protect.md', async () => {
    await startShop(host);
    await type(blockOf('protect', 'project inspect'));
    await type('mountpoint data; cat data/orders', /is a mountpoint\ntea$/m);
    // The schedule of backups begins with the first repository.
    await type(blockOf('backups', 'repo add'), /password/);
    await type(blockOf('protect', '-o backup='));
    await type('docker openebs project inspect shop', /^backups +hourly:24,daily:7/m);
    await type("docker compose exec web sh -c 'echo milk >>/data/orders'");
    await type(blockOf('protect', 'unprotect'));
    await type('! mountpoint -q data && cat data/orders', /^tea\nmilk$/m);
  });

  page('backups.md', async () => {
    await type(blockOf('backups', 'backup create --project'));
    await type(blockOf('backups', 'backup ls'), /shop[^]*\bdb\b/);
    await type(blockOf('backups', 'backup default backup='));
    await type('docker openebs backup default', /daily:7,weekly:4/);
  });

  page('backup-checks.md', async () => {
    await type(blockOf('backups#know-that-your-backups-work', 'verify --project'), /All is well/);
    await type(blockOf('backups#know-that-your-backups-work', 'project protect'));
    await type('docker openebs project inspect shop', /weekly/);
    await type(blockOf('backups#know-that-your-backups-work', 'verify db'), /matches its checksums/);
    await type(blockOf('backups#know-that-your-backups-work', 'repo repair'));
  });

  page('tutorial.md and dashboard.md', async () => {
    expect(await followToDashboard(host, blockOf('tutorial', 'openebs dashboard'))).toContain('/srv/shop');
    await followToDashboard(host, blockOf('monitoring#dashboard', 'sudo docker openebs dashboard\n'));
  });

  page('pools.md, and the repair of a pool in recovery.md', async () => {
    await type(blockOf('pools', 'pool create'), /^fast .* instant/m);
    const disk = await host.shellOk(
      'cd /var/lib; truncate -s 1G disk; mkfs.ext4 -q disk; losetup --find --show disk',
    );
    await type(blockOf('pools', '>>/etc/fstab').replace('/dev/nvme1n1', disk));
    await createVolume(host, 'large', { size: '100M', pool: 'big', access: 'iscsi' });
    await type(on('large', 'echo kept >/data/note'));
    await type('findmnt -no SOURCE -T /var/lib/openebs/pools/big/*/disk.img', new RegExp(`^${disk}$`, 'm'));

    const repair = blockOf('recovery', 'fsck DEVICE').replace('fsck', 'fsck -p');
    await type(repair.replaceAll('POOL', 'big').replaceAll('DEVICE', disk), /clean/);
    await untilUsable(host);
    await type(read('large'), /^kept$/m);
  });

  page('ceph.md', async () => {
    const ceph = await startCeph();
    onTestFinished(() => ceph.close());
    // The page creates both.
    await ceph.ceph('osd', 'pool', 'rename', RBD_POOL, 'other');
    await ceph.ceph('auth', 'rm', 'client.openebs');
    const script = `mkdir /var/lib/ceph/page; cd /var/lib/ceph/page\n${blockOf('ceph#volumes-in-ceph', 'rbd pool init')}`;
    expect(await ceph.run('sh', '-ec', script)).toMatchObject({ code: 0 });
    await installCephClient(host);
    await type(`cp ${ceph.dir}/page/* .; docker rm -f app; docker volume rm db`);
    await type(blockOf('ceph#volumes-in-ceph', '--keyring'));
    await type(on('db', 'echo stored >/data/note; cat /data/note'), /^stored$/m);
    expect(await ceph.rbd('ls')).toContain('openebs-');
  });
});

describe.skipIf(whyNoConsul !== null)('on a host with Docker alone,', () => {
  const page = createSequence();
  const releases = join(repository, 'build/release');
  const [release = ''] = readdirSync(releases);

  beforeAll(async () => {
    host = await startHostWithRegistry({ name: 'bare', bootScript: await withOwnDirectories() });
  });
  afterAll(() => host.close());

  page('install.md, and the first commands of troubleshooting.md', async () => {
    await type(`PLUGIN=${registryName}\n${blockOf('install', 'all-permissions "$PLUGIN"')}`, /All is well/);
    await type(blockOf('troubleshooting', 'doctor'), /All is well/);
    await createVolume(host, 'db', { size: '100M' });
    await type(on('db', 'echo kept >/data/note'));
    await type(blockOf('install', 'uninstall.sh'));
    expect(await host.ok('plugin', 'ls', '-q')).toBe('');
    await type(`tar -C ${releases} -cf - ${release} | gzip -1 >${release}.tar.gz`);
    await type(blockOf('install', 'tar -xzf').replaceAll(/openebs-\S+-amd64/g, release));
    await type(on('db', 'cat /data/note'), /^kept$/m);
  });

  page('registrator.md', async () => {
    await host.ok('tag', 'lab', 'nginx');
    await type(blockOf('registrator', '--name web'));
    await untilAnswer(
      '--unix-socket /run/openebs/admin.sock http://x/v1/records?prefix=/openebs/services/',
      'nginx',
    );

    const etcd = `http://${host.address}:2379`;
    const urls = ['--listen-client-urls', etcd, '--advertise-client-urls', etcd];
    host.spawn('etcd', ['--data-dir', '/var/lib/own/etcd', ...urls]);
    await untilAnswer(`${etcd}/health`, 'true');
    await type(`cd ${release}\n${blockOf('registrator', 'docker load')}`);
    const range = JSON.stringify({ key: btoa('/openebs/services/'), range_end: btoa('/openebs/services0') });
    await untilAnswer(`-d '${range}' ${etcd}/v3/kv/range`, '"kvs"');
    await type(blockOf('registrator', '/v1/registry'), /"problems"[^]*"problems"/);
  });

  page('migrate.md', async () => {
    host.spawn(consulProgram, ['agent', '-dev']);
    await untilAnswer('http://127.0.0.1:8500/v1/status/leader', '8300');
    await type(blockOf('registrator#migrate-from-another-registrator', 'consul://'));
    await untilAnswer('http://127.0.0.1:8500/v1/catalog/service/nginx', '"10.0.0.7"');
  });
});
