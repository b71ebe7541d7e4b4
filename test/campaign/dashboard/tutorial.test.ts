/** Runs the blocks of docs/tutorial.md on one bare host, from the release folder. */
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Application, OWN_SRV } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { startDashboard } from '../../support/dashboard.js';
import { startLabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { blockOf } from '../../support/pages.js';

/** Leaves out what differs in each run, and the answers, which a terminal shows as they are typed. */
const comparable = (text: string) =>
  text.replaceAll(/trial-\w+|\d+ s ago/g, '*').replaceAll('[y/N] y', '[y/N] ');

it('installs, protects a project, undoes an update, tries one, rehearses a restore and starts the dashboard', async ({
  skip,
}) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await startLabHost({
    name: 'tutorial',
    // On the machine's file system, `protect` would keep its originals at the top of that.
    bootScript: `mount -t tmpfs -o mode=755 none /usr/local/lib; ${OWN_SRV}`,
  });
  onTestFinished(() => host.close());
  const shop = new Application(host, 'shop');
  await shop.run(join(repository, 'build/release/*/install.sh'));
  await installCompose(host, '5.5.1');
  // A lab host has no registry, so its own image replaces nginx.
  const id = await host.ok('create', 'lab', 'sleep', '10000');
  for (const tag of ['1.27', '1.28'])
    await host.ok('commit', '--change', `ENV VERSION=${tag}`, id, `nginx:${tag}`);

  await shop.write({
    'compose.yaml': blockOf('tutorial', 'services:').replace('image:', 'init: true\n    image:'),
  });
  await shop.run(blockOf('tutorial', 'echo tea'));
  // The test has no terminal, and its update loses the data.
  await shop.run(
    blockOf('tutorial', 'snapshot rollback')
      .replace('protect shop', 'protect shop --yes -o backup=none')
      .replace('snapshot rollback', '$& --yes')
      .replace('up -d', 'up -d && docker compose exec web rm /data/orders'),
  );
  expect(await shop.run('docker compose exec web cat /data/orders')).toBe('tea');
  expect(await shop.run('cat compose.yaml')).toContain('nginx:1.27');
  const expectOutput = async (script: string, shown: string) => {
    await shop.write({ '../block.sh': script.replaceAll('sudo ', '') });
    const printed = comparable(await shop.run("echo y | script -qec 'sh -e ../block.sh' /dev/null"));
    for (const line of comparable(blockOf('tutorial', shown)).split('\n'))
      expect.soft(printed).toContain(line);
  };
  await expectOutput(
    blockOf('tutorial', 'project update').replace('update shop', '$& --no-pull'),
    'Update shop?',
  );
  expect(await shop.run("docker compose exec web sh -c 'echo $VERSION'")).toBe('1.28');
  await expectOutput(
    blockOf('tutorial', 'project clone').replace(
      'exec web rm /data/orders',
      'exec -T web rm /data/orders </dev/null',
    ),
    'copy of ',
  );
  await shop.run(blockOf('tutorial', 'backup verify'));
  expect(await shop.run('docker openebs project inspect shop')).toContain('it ran again');
  expect((await startDashboard(host)).origin).toContain('127.0.0.1');
  await shop.run('docker openebs project unprotect shop --yes; docker openebs backup repo rm practice --yes');
  expect(await shop.run('cat data/orders')).toBe('tea');
}, 900_000);
