/** A host of a cluster is lost. The commands of docs/cluster.md bring its volume back on another one. */
import { expect, it, onTestFinished } from 'vitest';
import { addRepository, startSftpServer } from '../../support/backup-servers.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, runOn, startProductHost, statusOf } from '../../support/product.js';

async function startHost(name: string): Promise<LabHost> {
  const host = await startProductHost({ name, bootScript: withCli() });
  onTestFinished(() => host.close());
  return host;
}

it(
  'restores from SFTP on the host that the user names, and after its loss',
  { timeout: 900_000 },
  async () => {
    const [web1, web2] = await Promise.all([startHost('web1'), startHost('web2')]);
    await joinCluster(web1, await initCluster(web2));
    await addRepository(web2, 'box', await startSftpServer(web2));
    await createVolume(web2, 'db', { size: '64M' });
    await runOn(web2, 'db', 'echo order > /data/note');
    await openebsOk(web2, 'backup create db');
    await web2.ok('volume', 'rm', 'db');
    await openebsOk(web2, 'backup restore db --host web1');
    expect(await statusOf(web2, 'db')).toMatchObject({ host: 'web1' });

    await web1.powerOff();
    await waitFor(
      'the volume is unavailable',
      async () => (await statusOf(web2, 'db')).state === 'unavailable',
    );
    expect((await openebs(web2, 'backup restore db')).stderr).toContain(
      'docker openebs host rm --force web1',
    );
    const page = blockOf('cluster#lose-reboot-or-retire-a-host', 'host rm')
      .replaceAll('sudo ', '')
      .replace(/--project shop[^]*/, 'db --yes');
    await web2.shellOk(`set -e; export DOCKER_CONFIG=/run/docker-config\n${page}`, {
      timeoutMs: LONG_WAIT_MS,
    });
    expect(await runOn(web2, 'db', 'cat /data/note')).toBe('order');
  },
);
