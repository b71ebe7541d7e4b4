/**
 * A project in a git checkout is protected on one host, restored on a new one with only the repository and
 * its password, and moved there and back. The tests build on each other.
 */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { addRepository, makeDirectoryPlace, plainRestic } from '../../support/backup-servers.js';
import { openebs, openebsOk } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, runOn, statusOf } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

const HIDDEN = '/srv/home/ada/.shop-cfg';
const GIT = 'git -c user.email=a@example.org -c user.name=a';
const WEBHOOK = `require('http').createServer((q, r) => r.end()).listen(8099, () => console.log('listening'))`;
const composeFile = (version: string, more: readonly string[] = [`${HIDDEN}:/cfg`]) => ({
  services: {
    app: idleService({ environment: { VERSION: version }, volumes: ['./data:/data', '/anonymous', ...more] }),
  },
});

let [lost, fresh]: LabHost[] = [];
let password: string;

const shopOn = (host: LabHost) => new Application(host, 'shop');

async function startWebhook(host: LabHost): Promise<void> {
  const server = host.spawn(process.execPath, ['-e', WEBHOOK]);
  await waitFor('the server listens', () => Promise.resolve(server.output().includes('listening')));
}

/** Stands in for a server that both hosts reach. */
async function copyDirectories(from: LabHost, to: LabHost, names: string): Promise<void> {
  const input = await from.shellOk(`tar -C /var/lib -c ${names} | base64`);
  await to.shellOk(`cd /var/lib; rm -rf ${names}; base64 -d | tar -x`, { input });
}

/** Somebody pushes a version from elsewhere, and the host deploys it as its user always has. */
async function deploy(host: LabHost, version: string): Promise<void> {
  const shop = shopOn(host);
  await shop.run(`rm -rf /run/work; git clone -q /var/lib/origin /run/work; cd /run/work
    sed -i 's/"VERSION":"[0-9]*"/"VERSION":"${version}"/' compose.yaml; echo >notes-${version}
    git add -A; ${GIT} commit -qm ${version}; git push -q`);
  await shop.run('git pull && docker compose up -d');
  expect(await shop.inside('app', 'echo $VERSION')).toBe(version);
  expect(await shop.run('git status --short')).toBe('');
}

if (whyNoConda !== null) console.warn(`skipped the whole project: ${whyNoConda}`);

describe.skipIf(whyNoConda !== null)('a project in a git checkout', { timeout: 600_000 }, () => {
  const it = createSequence();

  beforeAll(async () => {
    const settings = { CLUSTER_API: 'on' };
    [lost, fresh] = await Promise.all(['lost', 'fresh'].map((name) => startApplicationHost(name, settings)));
    password = await addRepository(lost!, 'main', await makeDirectoryPlace(lost!));
    await addRepository(lost!, 'second', await makeDirectoryPlace(lost!, '/var/lib/second'));
    await shopOn(lost!).write({
      'compose.yaml': composeFile('1'),
      '.gitignore': 'data/\n.env\ndeploy.sh\n*.dump\ncache/\n',
      '.env': 'TOKEN=first\n',
      'deploy.sh': 'echo deployed\n',
      'cache/page': 'cached\n',
      'data/orders': 'first\n',
      'data/shop.db': 'SQLite format 3\0',
      [`${HIDDEN}/settings`]: 'hidden\n',
    });
    await shopOn(lost!).run(`chmod 750 deploy.sh; chown 1000:1000 deploy.sh; truncate -s 2G old.dump
      git init -q -b main; git add -A; ${GIT} commit -qm first
      git init -q -b main --bare /var/lib/origin; git remote add origin /var/lib/origin; git push -qu origin main
      docker compose up -d`);
    await shopOn(lost!).inside('app', 'echo unnamed >/anonymous/file');
  });

  afterAll(() => closeAll([lost, fresh].filter((host) => host !== undefined)));

  it('has one gap for what is too large, until the user answers', async () => {
    const shop = shopOn(lost!);
    const printed = await shop.run('docker openebs backup create --project shop --yes');
    expect([...new Set(printed.match(/(?<=gap: no backup has )[^,]+/g))]).toEqual(['/srv/shop/old.dump']);
    const answered = 'docker openebs project protect shop --yes --exclude old.dump --exclude cache';
    expect(await shop.run(answered)).not.toContain('gap:');
  });

  it('gets a set-up, and a snapshot and a backup of newer data', async () => {
    await Promise.all([startWebhook(lost!), startWebhook(fresh!)]);
    expect(await openebs(lost!, 'notify add webhook', 'http://127.0.0.1:8099/token\n')).toMatchObject({
      code: 0,
    });
    await createVolume(lost!, 'far', { size: '32M', backup: 'none' });
    await runOn(lost!, 'far', 'echo far >/data/note');
    await openebsOk(lost!, 'backup create far --repo second --yes');
    await openebsOk(lost!, 'backup default backup=weekly:3');
    await shopOn(lost!)
      .run(`echo second >data/orders; docker openebs snapshot create --project shop mine --yes
      echo the third >data/orders; docker openebs backup create --project shop --yes`);
  });

  // It changes nothing, so the later tests can be selected without it.
  test('has each version of a file', async () => {
    const shop = shopOn(lost!);
    const listed = await shop.run(blockOf('restore', 'backup find'));
    const fetch = (options: string) =>
      shop.run(`rm -rf /run/got; mkdir /run/got
        docker openebs backup restore --project shop --path data/orders ${options} --to /run/got >/dev/null 2>&1
        cat /run/got/orders`);
    expect(listed).toContain('--snapshot mine');
    expect(await fetch('--snapshot mine')).toBe('second');
    expect(await fetch(/ 10 bytes .*(--at .*)/.exec(listed)![1]!)).toBe('the third');
  });

  it('comes back on a new host, with the set-up', async () => {
    await waitFor(
      'no backup runs',
      async () => !(await openebsOk(lost!, 'operation ls')).includes('running'),
    );
    await copyDirectories(lost!, fresh!, 'backups second origin');

    await addRepository(fresh!, 'nas', await makeDirectoryPlace(fresh!), password);
    await fresh!.shellOk('docker openebs backup restore --all --yes 2>&1', { timeoutMs: LONG_WAIT_MS });
    const shop = shopOn(fresh!);
    expect(await shop.run('stat -c "%a %u" deploy.sh; ls')).toBe('750 1000\ncompose.yaml\ndata\ndeploy.sh');
    await deploy(fresh!, '3');
    expect(await shop.inside('app', 'cat /data/orders /cfg/settings /anonymous/file')).toBe(
      'the third\nhidden\nunnamed',
    );
    expect(await runOn(fresh!, 'far', 'cat /data/note')).toBe('far');
    expect(await openebsOk(fresh!, 'backup default')).toContain('weekly:3');
    expect(await openebsOk(fresh!, 'notify ls')).toContain('127.0.0.1:8099');
  });

  test('has its directory in a backup that plain restic reads', async () => {
    const restic = `RESTIC_PASSWORD='${password}' ${plainRestic} --no-cache -r /var/lib/backups`;
    const names = await openebsOk(lost!, "backup ls --project shop --all --repo main --format '{{.Name}}'");
    const name = /^shop_shop-\w+$/m.exec(names)?.[0] ?? '';
    await lost!.shellOk(`${restic} restore latest:/data --host directory-${name} --target /run/plain`);
    expect(await lost!.shellOk('git -C /run/plain log --format=%s')).toBe('first');
  });

  it('moves with its directory, there and back', async () => {
    await closeAll([lost!]);
    const other = (lost = await startApplicationHost('other', { CLUSTER_API: 'on' }));
    await joinCluster(other, await initCluster(fresh!));
    await shopOn(fresh!).write({ 'compose.yaml': composeFile('3', []) });
    await shopOn(fresh!).run(`${GIT} commit -qam local; git push -q; docker compose up -d`);
    await copyDirectories(fresh!, other, 'origin');
    await openebsOk(fresh!, 'project move shop other');
    expect(await shopOn(other).run('./deploy.sh')).toBe('deployed');
    await deploy(other, '4');

    await copyDirectories(other, fresh!, 'origin');
    await shopOn(fresh!).run('rm compose.yaml');
    const back = await openebs(other, 'project move shop fresh');
    expect(back).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('another version of .git') as string,
    });
    await deploy(fresh!, '5');
    expect(await shopOn(fresh!).inside('app', 'cat /data/orders')).toBe('the third');
  });

  it('restores no volume on a host that lacks the repository', async () => {
    await openebsOk(fresh!, 'placement default strategy=spread');
    await openebsOk(fresh!, 'backup restore far --as far-copy --repo second');
    expect(await statusOf(fresh!, 'far-copy')).toMatchObject({ host: 'fresh' });
  });
});
