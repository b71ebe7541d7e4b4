/**
 * The access modes iSCSI and direct on a real engine, without the plugin: both meet the contract and show the
 * same data.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Access, AccessKind, DeviceSpec } from '../../src/dataplane/access/access.js';
import { createDirectAccess } from '../../src/dataplane/access/direct-access.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { createIscsiAccess } from '../../src/dataplane/access/iscsi-access.js';
import { createMounter } from '../../src/dataplane/mounts/mounter.js';
import { createFilePools } from '../../src/dataplane/pools/file/file-pool.js';
import { createRoleContainers } from '../../src/dataplane/roles/role-container.js';
import { rejectReplaced } from '../../src/dataplane/pools/file/identity.js';
import { backingDirectory } from '../../src/dataplane/pools/file/layout.js';
import { createTargets } from '../../src/dataplane/vsm/container-targets.js';
import { createEngine } from '../../src/docker/engine.js';
import { readPackedImage } from '../../src/docker/own-image.js';
import { createLog } from '../../src/log.js';
import { initiatorIqn, targetIqn } from '../../src/volumes/records/volume.js';
import { type AccessWorld, describeAccess } from '../contract/access-contract.js';
import { describeTargets, type TargetsWorld } from '../contract/targets-contract.js';
import { waitFor } from '../support/exec.js';
import { furtherTest } from '../support/exhaustive.js';
import { type LabHost, startLabHost } from '../support/lab.js';
import { repository } from '../support/lab-seed.js';
import { provideProgram } from '../support/sanitizers.js';
import { defaultOptions } from '../fakes/volume.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const SIZE = 128 * 2 ** 20;
let host: LabHost;
/**
 * The plugin finds its program openebs-mounter in PATH. This folder provides it to the test, with sanitizers.
 */
const programs = mkdtempSync(join(tmpdir(), 'programs-'));
await provideProgram('openebs-mounter', programs);
vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`);
let worlds: Readonly<Record<'direct' | 'iscsi', AccessWorld>>;
let targetsWorld: TargetsWorld;
/** Makes the target accept the volume's first attachment only from this address. */
let allowOnlyFrom: (volumeId: string, onlyFrom: string) => Promise<void>;

beforeAll(async () => {
  host = await startLabHost({ name: 'access' });
  worlds = await startWorlds();
});

afterAll(async () => {
  await host.close();
  rmSync(programs, { recursive: true });
});

/** Connects the plugin's own parts as app.ts does. */
async function startWorlds(): Promise<Record<'direct' | 'iscsi', AccessWorld>> {
  const packed = await readPackedImage(join(repository, 'build/plugin/rootfs/app'));
  const engine = createEngine(host.socket, packed);
  const paths = createHostPaths(host.root, '/mnt');
  for (const path of [paths.containers, paths.pool('default')])
    mkdirSync(paths.view(path), { recursive: true });
  const options = {
    mounter: createMounter(ctx, paths),
    roles: createRoleContainers(engine, paths),
    paths,
    image: packed.reference,
    cluster: 'c1',
    drainSeconds: 1,
    bootId: 'this-boot',
    recordsAreCurrent: () => true,
  };
  const targets = createTargets(options);
  const ports = new Map<string, number>();
  function specOf(volumeId: string, epoch: number, kind: AccessKind) {
    const port = ports.get(volumeId) ?? 14_000 + ports.size;
    ports.set(volumeId, port);
    const account = {
      initiatorIqn: initiatorIqn('node'),
      chapUser: `${volumeId}-${String(epoch)}`,
      chapSecret: 'a-secret-of-a-test',
      epoch,
    };
    const spec = {
      ...defaultOptions,
      kind,
      volume: volumeId,
      volumeId,
      iqn: targetIqn(volumeId),
      sizeBytes: SIZE,
    };
    const target = {
      ...spec,
      address: '127.0.0.1',
      port,
      admit: account,
      isDirect: kind === 'direct',
      isLocal: true,
      generation: 1,
      isThick: false,
    };
    return {
      device: { ...spec, target: { iqn: spec.iqn, portal: `127.0.0.1:${String(port)}` }, account },
      target,
    };
  }
  targetsWorld = {
    targets,
    specOf: (volumeId, epoch) => specOf(volumeId, epoch, 'iscsi').target,
    createData: (spec) =>
      createFilePools(options)
        .of(spec.pool)
        .create(ctx, spec, () => Promise.resolve(false)),
  };
  allowOnlyFrom = (volumeId, onlyFrom) => {
    const { target } = specOf(volumeId, 1, 'iscsi');
    return targets.ensure(ctx, { ...target, admit: { ...target.admit, onlyFrom } });
  };
  const worldOf = (kind: AccessKind, start: () => Access): AccessWorld => ({
    start,
    async serve(volumeId, epoch): Promise<DeviceSpec> {
      const { device, target } = specOf(volumeId, epoch, kind);
      await createFilePools(options)
        .of(target.pool)
        .create(ctx, target, () => Promise.resolve(false));
      await targets.ensure(ctx, target);
      return device;
    },
    serveAnother: (volumeId, epoch) => targets.ensure(ctx, specOf(volumeId, epoch, 'iscsi').target),
    async hold(device) {
      const at = `/var/lib/held${device.slice('/dev/loop'.length)}`;
      await host.shellOk(
        `mkdir -p ${at} && { blkid ${device} || mkfs.ext4 -q ${device}; } && mount ${device} ${at}`,
      );
      return async () => {
        await host.shellOk(`umount -l ${at}`);
      };
    },
    end: () => Promise.resolve(),
  });
  return {
    iscsi: worldOf('iscsi', () => createIscsiAccess(options)),
    direct: worldOf('direct', () => createDirectAccess(options)),
  };
}

for (const kind of ['iscsi', 'direct'] as const)
  describeAccess(kind, ctx, () => Promise.resolve(worlds[kind]));

furtherTest(
  'a target that is restricted to one address keeps its session and rejects logins from other addresses',
  async () => {
    const id = 'vconfined0';
    const access = worlds.iscsi.start();
    const wanted = await worlds.iscsi.serve(id, 1);
    const device = await access.attach(ctx, wanted);
    const read = `dd if=${device} bs=1M count=1 iflag=direct status=none | wc -c`;
    // The initiator is connected from 127.0.0.1. Its session continues, even after tgtd restarts.
    await allowOnlyFrom(id, '192.0.2.7');
    expect(await host.shellOk(read)).toBe('1048576');
    const target = `openebs-target-${id}`;
    await host.ok('restart', '-t', '0', target);
    expect(await host.shellOk(read)).toBe('1048576');
    await access.detach(ctx, id);
    // The target still accepts 127.0.0.1, because the file `peers` contains the address of that session.
    // Without the file, it rejects this address.
    await host.shellOk(`rm /var/lib/openebs/containers/${target}/peers`);
    await host.ok('restart', '-t', '0', target);
    await expect(access.attach({ ...ctx, signal: AbortSignal.timeout(5000) }, wanted)).rejects.toThrow();
    await access.detach(ctx, id, { force: true });
  },
);

furtherTest('an initiator rejects a false target that listens in place of a stopped one', async () => {
  const id = 'vmutual010';
  const access = worlds.iscsi.start();
  const wanted = await worlds.iscsi.serve(id, 1);
  const device = await access.attach(ctx, wanted);
  await host.shellOk(`dd if=/dev/urandom of=${device} bs=1M count=1 oflag=direct status=none`);
  const sum = `dd if=${device} bs=1M count=1 iflag=direct status=none | sha256sum`;
  const before = await host.shellOk(sum);
  await host.ok('stop', '-t', '0', `openebs-target-${id}`);
  const program = join(repository, 'test/support/false-target.ts');
  const port = wanted.target?.portal.split(':')[1] ?? '';
  const node = join(repository, 'node_modules/.bin/node');
  const falseTarget = host.spawn(node, [program, port, wanted.account.chapUser]);
  const reading = host.shell(sum, { timeoutMs: 60_000 });
  const count = (word: string) => falseTarget.output().split(word).length - 1;
  await waitFor(
    'the initiator has tried 12 logins or has sent a command',
    () => count('login') >= 12 || count('command') > 0,
  );
  expect(count('command')).toBe(0);
  expect(count('redirected')).toBe(0);
  await falseTarget.stop();
  await host.ok('start', `openebs-target-${id}`);
  expect((await reading).stdout.trim()).toBe(before);
  await access.detach(ctx, id, { force: true });
});

it('direct access ignores a loop device that another host on the same kernel has created', async () => {
  const id = 'vanother10';
  const former = worlds.direct.start();
  const device = await former.attach(ctx, await worlds.direct.serve(id, 1));
  const [here, elsewhere] = [host.root, mkdtempSync(join(tmpdir(), 'elsewhere-'))].map((root) => {
    const paths = createHostPaths(root, '/mnt');
    return createDirectAccess({ mounter: createMounter(ctx, paths), paths });
  }) as [Access, Access];
  expect(await here.observe(ctx, id)).toMatchObject({ state: 'ready', path: device });
  expect(await here.list()).toContain(id);
  expect(await elsewhere.observe(ctx, id)).toMatchObject({ state: 'absent', path: null });
  expect(await elsewhere.list()).toEqual([]);
  await former.detach(ctx, id);
});

it.each([
  ['another volume, whose backing file has the same inode number on another disk', 'vreused020/used-7.img'],
  ['another program', 'foreign.iso'],
])('direct access finds no device after the kernel has given its name to %s', async (_user, other) => {
  const id = 'vreused010';
  const pool = createHostPaths(host.root, '/mnt').pool('default');
  const own = `${id}/used-7.img`;
  await host.shellOk(`cd ${pool} && mkdir -p $(dirname ${own} ${other}) && truncate -s 1M ${own} ${other}`);
  const access = worlds.direct.start();
  // All hosts of the lab share the loop devices. If another one takes or opens the name first, the scene is
  // set with a new name.
  const device = await waitFor('the other file has the name of the device', async () => {
    const name = (await host.shellOk(`cd ${pool} && losetup --sizelimit 1M --find --show ${own}`)).trim();
    const { state, path } = await access.observe(ctx, id);
    if (state !== 'ready' || path !== name) throw new Error(`${name} is ${state}, at ${String(path)}`);
    await host.shellOk(`losetup --detach ${name}`);
    return (await host.shell(`cd ${pool} && losetup --sizelimit 1M ${name} ${other}`)).code === 0 && name;
  });
  expect(await access.observe(ctx, id)).toMatchObject({ state: 'absent', path: null });
  expect(await access.list()).not.toContain(id);
  await host.shellOk(`losetup --detach ${device}`);
});

it('direct access never loses a device or its data, whatever happens to the files of the volume', async () => {
  const id = 'vreplaced0';
  const paths = createHostPaths(host.root, '/mnt');
  const file = { pool: 'default', volumeId: id };
  const spec = await worlds.direct.serve(id, 1);
  const access = worlds.direct.start();
  const device = await access.attach(ctx, spec);
  const release = await worlds.direct.hold(device);
  const directory = backingDirectory(paths, { pool: 'default', volumeId: id });
  /** What this process and a new one report after a change of the files. */
  const after = async (change: string) => {
    await host.shellOk(`cd ${directory} && ${change}`);
    const seen = [access, worlds.direct.start()].map(async (from) => {
      const { path, file: open } = await from.observe(ctx, id);
      const problem = rejectReplaced(paths, file, open).then(
        () => 'fine',
        (reason: unknown) => String(reason),
      );
      return [path, await problem];
    });
    return Promise.all(seen);
  };
  const both = (problem: unknown) => [
    [device, problem],
    [device, problem],
  ];
  const replaced: unknown = expect.stringMatching(/replaced while containers used it.*ln -f/);
  const deleted: unknown = expect.stringMatching(/moved or deleted while containers used it.*ln -f/);
  const unsaved: unknown = expect.stringContaining('an earlier one: it was deleted');
  expect(await after('mv disk.img away')).toEqual(both(deleted));
  expect(await after('mv away disk.img')).toEqual(both('fine'));
  expect(await after('cp disk.img new && mv new disk.img')).toEqual(both(replaced));
  expect(await after('ln -f used-*.img disk.img')).toEqual(both('fine'));
  expect(await after('rm disk.img')).toEqual(both(deleted));
  expect(await after('mv used-*.img disk.img')).toEqual(both('fine'));
  expect(
    await after('cd .. && mv vreplaced0 away && mkdir vreplaced0 && cp away/disk.img vreplaced0'),
  ).toEqual(both(unsaved));
  expect(await after('cd .. && rm -r vreplaced0 && mv away vreplaced0')).toEqual(both('fine'));
  expect(await after('cp disk.img new && mv new disk.img')).toEqual(both(unsaved));
  await release();
  await access.detach(ctx, id);
  expect(await host.shellOk(`ls ${directory}`)).toBe('disk.img\ngeneration\noutdated');
  await expect(rejectReplaced(paths, file)).rejects.toThrow(/lacks the last writes.*delete .*outdated/);
  await host.shellOk(`rm ${directory}/outdated`);
  // Nobody uses the volume, so another file is a restored one.
  await host.shellOk(`cd ${directory} && cp disk.img new && mv new disk.img`);
  await access.attach(ctx, spec);
  expect(await after('true')).toEqual((await after('true')).map(([path]) => [path, 'fine']));
  await access.detach(ctx, id);
});

furtherTest('a volume keeps its data when its access mode changes', async () => {
  const id = 'vmixed0010';
  const sum = async (device: string) => host.shellOk(`head -c 8M ${device} | sha256sum`);
  let written = '';
  for (const [index, kind] of (['iscsi', 'direct', 'iscsi', 'direct', 'direct'] as const).entries()) {
    const access = worlds[kind].start();
    const device = await access.attach(ctx, await worlds[kind].serve(id, index + 1));
    expect(Number(await host.shellOk(`blockdev --getsize64 ${device}`))).toBe(SIZE);
    if (index > 0) expect(await sum(device)).toBe(written);
    await host.shellOk(`dd if=/dev/urandom bs=1M count=8 oflag=direct conv=fsync status=none of=${device}`);
    written = await sum(device);
    await access.detach(ctx, id);
  }
});

describeTargets(ctx, () => targetsWorld);
