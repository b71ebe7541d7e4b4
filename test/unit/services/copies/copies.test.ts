/** Makes and removes copies with the real command. campaign/copies runs them with the real Compose. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { type FailPoint, hookFailPoints } from '../../../../src/lib/fail-points.js';
import { LEASE_MS, Leases } from '../../../../src/services/copies/leases.js';
import { plugin } from '../../../../src/services/copies/plugin.js';
import { composeUp, protectShop } from '../../../fakes/compose-project.js';
import { CopyPlugins } from '../../../fakes/services/copies/copy-plugins.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { sampleOf } from '../../../support/exhaustive.js';
import { stub } from '../../../support/stub.js';

async function start(): Promise<CopyPlugins> {
  const cluster = await CopyPlugins.start();
  await protectShop(cluster);
  return cluster;
}

const volumesOf = async (cluster: CopyPlugins) => (await cluster.openebs('volume ls -q')).trim().split('\n');
const stateOf = async (cluster: CopyPlugins) => ({
  volumes: await volumesOf(cluster),
  trash: await cluster.openebs('volume ls --deleted -q'),
  snapshots: await cluster.snapshotsOf('db'),
  files: [...cluster.disks.one.files.keys()],
  projects: await cluster.openebs('project ls -q'),
});

it('clones the present data or a snapshot, and removes all of a copy', async () => {
  const cluster = await start();
  await cluster.openebs('snapshot create -p shop monday');
  await cluster.write('db', 'newer');
  const before = await stateOf(cluster);
  await cluster.openebs('project clone shop --as now');
  await cluster.openebs('project clone shop --as then --at monday');
  const clones = (await volumesOf(cluster)).filter((name) => name !== 'db').toSorted();
  expect(await Promise.all(clones.map((name) => cluster.contentOf(name)))).toEqual(['newer', 'data']);
  expect(await cluster.snapshotsOf('db')).toEqual(before.snapshots);
  expect(cluster.disks.one.files.get('/srv/then/compose.yaml')).toContain(clones[1]);
  expect(await cluster.openebs('project ls')).toMatch(/^then +stopped +shop \(\d+ s old\)/m);
  expect(await cluster.openebs('project rm now then')).toContain('all files in /srv/now');
  expect(await stateOf(cluster)).toEqual(before);
});

it('refuses a wrong name, directory or time, and changes nothing', async () => {
  const refusals = [
    ['--as shop', 'there is a project shop already'],
    ['--as first', 'copy first exists already'],
    ['--as ../etc', 'invalid project name'],
    ['--directory /srv/first/inner', 'belongs to copy first'],
    ['--directory /srv/shop/inner', 'belongs to project shop'],
    ['--directory /srv', 'that exists already'],
    ['--at tuesday', 'tuesday'],
  ] as const;
  const cluster = await start();
  await cluster.openebs('project clone shop --as first');
  const before = await stateOf(cluster);
  for (const [words, error] of refusals) {
    await expect(cluster.openebs(`project clone shop ${words}`), words).rejects.toThrow(error);
    expect(await stateOf(cluster), words).toEqual(before);
  }
});

it('only shows the plan of a dry run', async () => {
  const cluster = await start();
  const before = await stateOf(cluster);
  expect(await cluster.openebs('project clone shop --dry-run')).toContain('/srv/shop-copy');
  expect(await stateOf(cluster)).toEqual(before);
});

it('neither protects a copy, nor takes its snapshot', async () => {
  const cluster = await start();
  await cluster.openebs('project clone shop --as staging');
  const clone = (await volumesOf(cluster)).find((name) => name !== 'db')!;
  await composeUp(cluster, { name: 'staging', mounts: [`${clone}:/data`] });
  for (const command of ['project protect staging', 'snapshot create -p staging', 'project clone staging'])
    await expect(cluster.openebs(command), command).rejects.toThrow('staging is a copy');
});

describe('the removal', () => {
  it('leaves what is not of the copy: a project with its name, and a directory in its place', async () => {
    const cluster = await start();
    await cluster.openebs('project clone shop --as staging --directory /opt/staging');
    await composeUp(cluster, { name: 'staging', mounts: [] });
    const labels = { 'com.docker.compose.project': 'staging' };
    await cluster.dockers.one.create(ctx, 'volumes', 'staging_own', { Labels: labels });
    cluster.disks.one.files.delete('/opt/staging/.openebs-copy');
    await cluster.openebs('project rm staging');
    expect(cluster.dockers.one.containers.get('staging-app')?.isRunning).toBe(true);
    expect(cluster.dockers.one.volumes.has('staging_own')).toBe(true);
    expect(cluster.disks.one.files.has('/opt/staging/compose.yaml')).toBe(true);
  });

  it('deletes nothing below a mount in the directory, and no real project', async () => {
    const cluster = await start();
    await cluster.openebs('project clone shop --as staging');
    cluster.disks.one.disks.add('/srv/staging/nas');
    await expect(cluster.openebs('project rm staging')).rejects.toThrow('unmount /srv/staging/nas first');
    expect(cluster.disks.one.files.has('/srv/staging/compose.yaml')).toBe(true);
    await expect(cluster.openebs('project rm --force shop')).rejects.toThrow('shop is no copy');
  });
});

describe.each(
  sampleOf<FailPoint>(['after a copy has taken its snapshot', 'after a copy has got its record']),
)('%s', (point) => {
  function at(work: () => Promise<void>): void {
    hookFailPoints((reached) => (reached === point ? work() : undefined));
    onTestFinished(() => {
      hookFailPoints(null);
    });
  }

  it('an error leaves nothing', async () => {
    const cluster = await start();
    const before = await stateOf(cluster);
    at(() => Promise.reject(new Error('broken')));
    await expect(cluster.openebs('project clone shop')).rejects.toThrow();
    expect(await stateOf(cluster)).toEqual(before);
  });

  it('a crash of the plugin leaves nothing once the lease has ended', async () => {
    const cluster = await start();
    const before = await stateOf(cluster);
    at(() => {
      cluster.plugin('one').die();
      return new Promise(() => undefined);
    });
    await expect(cluster.openebs('project clone shop')).rejects.toThrow();
    vi.spyOn(Leases.prototype, 'leftMs').mockReturnValue(0);
    await cluster.restart('one');
    await eventually(async () => {
      expect(await stateOf(cluster)).toEqual(before);
    });
  });
});

it('lets one command at a time update a project', () => {
  const leases = new Leases();
  leases.renew('first', 'shop');
  leases.renew('other', 'blog');
  expect(() => {
    leases.renew('second', 'shop');
  }).toThrow('another command is updating project shop');
  leases.end('first');
  leases.renew('second', 'shop');
  expect(leases.leftMs('second')).toBeGreaterThan(0);
});

it('ends a lease of the plugin neither by time nor by the renewal at its start', () => {
  const leases = new Leases();
  leases.hold('rehearsal');
  leases.renew('rehearsal');
  leases.renew('command');
  const later = vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 3_600_000);
  const left = [leases.leftMs('rehearsal'), leases.leftMs('command')];
  later.mockRestore();
  expect(left).toEqual([LEASE_MS, 0]);
});

it('lets the purge of a cluster delete its directories only if they are empty', async () => {
  const state = mkdtempSync(join(tmpdir(), 'copies-'));
  onTestFinished(() => {
    rmSync(state, { recursive: true });
  });
  for (const directory of ['copies', 'trials/old/restored'])
    mkdirSync(join(state, directory), { recursive: true });
  await plugin.cluster!.purge!(ctx, stub({}), stub({ state, view: (file: string) => file }));
  expect(readdirSync(state, { recursive: true }).toSorted()).toEqual([
    'trials',
    'trials/old',
    'trials/old/restored',
  ]);
});
