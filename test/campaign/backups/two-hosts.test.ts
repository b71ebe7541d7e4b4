/** Two hosts of a cluster and their repositories. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { keys } from '../../../src/cluster/state/keys.js';
import { newOperationRecord } from '../../../src/cluster/state/operation-record.js';
import { records } from '../../../src/cluster/state/records.js';
import {
  addRepository,
  makeDirectoryPlace,
  startRestServer,
  startSftpServer,
} from '../../support/backup-servers.js';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  lastOperationEnded,
} from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, recordsOf, runOn } from '../../support/product.js';

let cluster: Cluster;
let web1: LabHost;
let web2: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['web1', 'web2'], undefined, { bootScript: withCli() });
  [web1, web2] = cluster.hosts as [LabHost, LabHost];
  for (const host of cluster.hosts) {
    await createVolume(host, `of-${host.name}`, { size: '32M' });
    await runOn(host, `of-${host.name}`, 'head -c 2000000 /dev/urandom > /data/file');
  }
});

afterAll(async () => {
  await cluster.close();
});

const labelsOfProject = (project: string) =>
  Object.entries({ project, service: 'web', oneoff: 'False', 'container-number': '1' }).map(
    ([name, value]) => `--label=com.docker.compose.${name}=${value}`,
  );

test('a missing directory is refused before a password is printed', async () => {
  const { code, stdout, stderr } = await openebs(web1, 'backup repo add typo /var/lib/missing');
  expect({ code, stdout }).toEqual({ code: 1, stdout: '' });
  expect(stderr).toContain('does not exist');
});

test('both back up to one repository at once', async () => {
  await addRepository(web1, 'box', await startSftpServer(web2));
  await Promise.all(cluster.hosts.map((host) => backUp(host, `of-${host.name} --repo box`)));
  const names = await openebsOk(web2, "backup ls --repo box --format '{{.Name}}'");
  expect(names.trim().split('\n').toSorted()).toEqual(['of-web1', 'of-web2']);
});

test('a host without the directory of a repository can list it, and fails to back up to it', async () => {
  const place = await makeDirectoryPlace(web1);
  await addRepository(web1, 'disk', place);
  await backUp(web1, 'of-web1 --repo disk');
  expect(await openebsOk(web2, "backup ls --repo disk --format '{{.Name}}'")).toBe('of-web1\n');
  await makeDirectoryPlace(web2);
  const remedy = `backup repo update disk --url ${place.url}`;
  const { code, stderr } = await openebs(web1, 'backup create of-web2 --repo disk --yes');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringMatching(`root on host web2 has not allowed.*${remedy}`));
  expect((await openebs(web2, remedy)).stderr).toMatch(/for host web2.*mount the same directory/);
  expect(await web2.shellOk(`ls -A ${place.url}`)).toBe('');
  await expectNoBackupRemains(web2);
});

test('a host backs up to a directory once its root has allowed it', async () => {
  const place = await makeDirectoryPlace(web1, '/var/lib/shared');
  await addRepository(web1, 'nas', place);
  // Stands in for NFS.
  await web2.shellOk('base64 -d | tar -C / -x', {
    input: await web1.shellOk('tar -C / -c var/lib/shared | base64'),
  });
  expect((await openebs(web1, 'backup create of-web2 --repo nas --yes')).stderr).toContain('has not allowed');
  await web2.ok('run', '-d', '--name', 'blog', '-v', 'of-web2:/data', ...labelsOfProject('blog'), 'lab');
  const protect = () => openebs(web2, 'project protect blog -o backup-repo=nas --dry-run');
  expect((await protect()).stderr).toContain(`backup repo update nas --url ${place.url}`);
  await openebsOk(web2, `backup repo update nas --url ${place.url}`);
  expect(await protect()).toMatchObject({ code: 0 });
  await web2.ok('rm', '-f', 'blog');
  await backUp(web1, 'of-web2 --repo nas');
});

test('a record in etcd makes no host write into a directory, or read one', async () => {
  await addRepository(web1, 'own', await startRestServer(web2));
  await backUp(web1, 'of-web1 --repo own');
  await openebsOk(web1, 'backup restore of-web1 --repo own --to /var/lib/restored');
  const extraction = (await recordsOf(web1, keys.operations))
    .map(({ key, value }) => records.operation.decode(key, JSON.stringify(value)))
    .find(({ kind }) => kind === 'extraction')!;
  const requests = {
    extraction: { ...(extraction.parameters as object), directory: '/etc/cron.d' },
    import: {
      sources: [{ name: 'loot', directory: '/etc/cron.d' }],
      options: {},
      copiedPaths: {},
      recreate: false,
    },
  };
  const nodes = (await recordsOf(web1, keys.nodes)).map(({ key, value }) =>
    records.node.decode(key, JSON.stringify(value)),
  );
  for (const host of cluster.hosts) {
    // Lab hosts share /etc with the machine.
    await host.shellOk('mount -t tmpfs cron /etc/cron.d');
    const node = nodes.find(({ hostname }) => hostname === host.name)!.id;
    for (const [kind, parameters] of Object.entries(requests)) {
      const forged = newOperationRecord({ kind, subject: 'forged', volumes: [], node, parameters });
      const entry = { key: btoa(keys.operation(forged.id)), value: btoa(records.operation.encode(forged)) };
      await web1.shellOk(`curl -sS --fail -d @- http://${web2.address}:2379/v3/kv/put`, {
        input: JSON.stringify(entry),
      });
      const ended = await lastOperationEnded(host);
      expect(ended).toMatchObject({ id: forged.id, state: 'failed' });
      expect(ended.error).toContain('no command on that host has asked for it');
    }
    expect(await host.shellOk('ls -A /etc/cron.d')).toBe('');
    expect(await host.ok('volume', 'ls', '-q')).not.toContain('loot');
  }
});

test('a forged backup writes nothing unasked, and nothing into /etc', async () => {
  await web1.shellOk('mount -t tmpfs cron /etc/cron.d; mount -t tmpfs srv /srv');
  const repository = await addLocalRepository(web1, '/var/lib/forged');
  const forge = (name: string, directory: string, path: string) => {
    const rights = { mode: 0o755, uid: 0, gid: 0 };
    const files = [{ path, realPath: path, copy: { ...rights, base64: btoa('forged'), directory: rights } }];
    const source = { directory, files: [path], envFiles: [] };
    const configuration = { source, files, services: null, volumes: [] };
    const description = { schema: 1, name, host: 'web1', configuration, images: [], volumes: [] };
    return repository.run(`mkdir -p /run/forge/openebs; cd /run/forge
      echo '${JSON.stringify(description)}' > openebs/project.json
      restic backup --host project-${name} --tag openebs,type=project,lineage=x,run=${name},kind=manual,project=${name} openebs`);
  };
  await forge('aaa', '/srv/a.yaml', `/srv/a.yaml/${'x'.repeat(300)}`);
  await forge('bbb', '/', '/etc/cron.d/forged');
  await forge('shop', '/srv/shop', '/srv/shop/compose.yaml');
  const written = () => web1.shellOk('find /etc/cron.d /srv -mindepth 1');

  const unasked = await openebs(web1, 'backup restore --all --repo main');
  expect(unasked.code).toBe(2);
  expect(unasked.stderr).toEqual(expect.stringMatching(/^\/srv\/shop\/compose.yaml +create[^]*add --yes/m));
  expect(await written()).toBe('');

  const inTerminal = "script -qec 'docker openebs backup restore --project shop --repo main' /dev/null";
  expect(await web1.shellOk(`echo y | ${inTerminal}`)).toMatch(
    /Write them\?[^]*wrote \/srv\/shop\/compose.yaml/,
  );

  const { code, stderr } = await openebs(web1, 'backup restore --all --repo main --yes');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('/etc/cron.d/forged, but a backup may not write'));
  expect((await written()).trim().split('\n')).toEqual(['/srv/shop', '/srv/shop/compose.yaml']);
});
