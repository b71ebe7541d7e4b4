/** Follows "A converted directory is empty" of docs/recovery.md, on a host whose plugin no longer works. */
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { blockOf } from '../../support/pages.js';
import { untilUsable } from '../../support/product.js';

const LIST = '/var/lib/openebs/path-mounts.json';

it('brings back a directory that is still mounted, and one that is empty', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('recovery');
  const [mounted, empty] = [new Application(host, 'mounted'), new Application(host, 'empty')];
  const app = idleService({ user: '1234', volumes: ['./data:/data'] });
  for (const project of [mounted, empty]) {
    await project.write({ 'compose.yaml': { services: { app } } });
    await project.run(`install -d -o 1234 -m 750 data; docker compose up -d
      docker openebs project protect -o backup=none --yes`);
    await project.inside('app', 'echo protected >/data/row; sync /data/row');
  }
  const expectPlain = async (project: Application) => {
    expect(await project.run('stat -c "%u %a" data; ls -A data; ! mountpoint -q data')).toBe('1234 750\nrow');
    expect(await project.inside('app', 'touch /data/row; cat /data/row')).toBe('protected');
  };
  await host.ok('plugin', 'disable', '--force', 'openebs');

  await mounted.run(`docker compose stop
    ${blockOf('recovery', 'umount PATH').replaceAll('PATH', '/srv/mounted/data').trim()}
    docker compose start; sync -f /var/lib`);
  await expectPlain(mounted);

  await host.reboot();
  await installCompose(host, '5.5.1');
  expect(await empty.run('ls -A data')).toBe('');
  const { mounts } = JSON.parse(await empty.run(`cat ${LIST}`)) as { mounts: Record<string, string>[] };
  const id = mounts.find(({ path }) => path === '/srv/empty/data')!['id']!;
  const commands = blockOf('recovery', 'copy.img')
    .replaceAll('PATH', '/srv/empty/data')
    .replace('ID', id)
    .replaceAll('/backup/', '/srv/');
  await empty.run(`docker compose stop; ${blockOf('recovery', 'instant.xfs').trim()}
    ${commands.trim()}; umount /var/lib/openebs/pools/instant; rm ${LIST}; docker compose start`);
  await expectPlain(empty);

  await host.ok('plugin', 'enable', 'openebs');
  await untilUsable(host);
  for (const project of [mounted, empty]) await project.run('docker openebs project unprotect --yes');
  await host.ok('volume', 'rm', 'mounted_data', 'empty_data');
  for (const project of [mounted, empty]) await expectPlain(project);
  await waitFor('all is well', async () => (await empty.try('docker openebs status')).code === 0);
}, 900_000);
