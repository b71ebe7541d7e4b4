/** Which disks a host takes, formats and erases. Real files stand for its devices. */
import {
  constants,
  existsSync,
  mkdirSync,
  mkdtempSync,
  promises,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { State } from '../../../../src/cluster/state/state.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import * as blockDevices from '../../../../src/dataplane/pools/file/disks/block-devices.js';
import * as devices from '../../../../src/dataplane/pools/file/disks/device.js';
import * as memory from '../../../../src/dataplane/pools/file/disks/memory.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';
import type { RoleContainer } from '../../../../src/dataplane/roles/role-container.js';
import type { OwnImage } from '../../../../src/docker/own-image.js';
import { AppError } from '../../../../src/errors.js';
import { hookFailPoints } from '../../../../src/lib/fail-points.js';
import type { CephTools } from '../../../../src/services/replication/ceph/admin.js';
import { type Daemon, DAEMONS } from '../../../../src/services/replication/ceph/configuration.js';
import { clusterExtension } from '../../../../src/services/replication/cluster-extension.js';
import { LocalMember } from '../../../../src/services/replication/member/local-member.js';
import { prepareDisk } from '../../../../src/services/replication/member/disk.js';
import { type MemberFile, memberPath } from '../../../../src/services/replication/member/member-file.js';
import type { Medium } from '../../../../src/services/replication/member/routes.js';
import { POOL_KEY, poolRecord } from '../../../../src/services/replication/record.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { GIB, SECRET, VERSION } from '../../../fakes/services/replication/ceph.js';
import { ctx } from '../../../fakes/volume-host.js';
import { DiskModel } from '../../../support/disk-model.js';
import { stub } from '../../../support/stub.js';
import type { Core } from '../../../../src/services/core.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const MIB = 2 ** 20;
const DISK_BYTES = 2 * MIB;
const BLANK_BLOCK = Buffer.alloc(4096);
const LABEL = 'bluestore block device\n';
const fsid = '11111111-1111-4111-8111-111111111111';
const OTHER_FSID = '22222222-2222-4222-8222-222222222222';
const pool = {
  name: 'safe',
  fsid,
  port: 23_794,
  isEncrypted: true,
  adminSecret: SECRET,
  monitorSecret: SECRET,
};
const own = { name: 'one-00000000', address: '10.0.0.1' };
const peer = { name: 'two-11111111', address: '10.0.0.2' };

/** A host with the blank disks `first` and `second`. */
class Host {
  readonly root = mkdtempSync(path.join(MEMORY_DIRECTORY, 'member-'));
  readonly paths = createHostPaths(this.root, '/mnt');
  readonly first = path.join(this.root, 'sdb');
  readonly second = path.join(this.root, 'sdc');
  readonly containers = new Map<string, RoleContainer>();
  /** Such as `format mon`, `start mon`, `stop mon` and `kill mon`. */
  readonly log: string[] = [];
  /** What each running role reports. */
  status: Partial<RoleStatus> = { state: 'ready' };
  startFailure: AppError | null = null;
  plugin = { image: 'ceph:1', version: VERSION };
  hasOldImages = true;
  isDuplicate = false;
  isBeingTakenDown = false;
  readonly member = new LocalMember(
    this.#deps(),
    stub<CephTools>({ version: () => Promise.resolve(this.plugin.version) }),
  );

  constructor() {
    mkdirSync(this.paths.view(this.paths.state), { recursive: true });
    for (const disk of [this.first, this.second]) {
      writeFileSync(disk, '');
      truncateSync(disk, DISK_BYTES);
    }
  }

  file(name = ''): string {
    return this.paths.view(memberPath(this.paths, name));
  }

  #deps(): Core {
    type Deps = Core;
    const daemonOf = (name: string) => name.slice(-3);
    const cephImage = stub<Deps['engine']['cephImage']>({
      isOffered: () => Promise.resolve(true),
      require: () =>
        Promise.resolve(
          stub<OwnImage>({ reference: this.plugin.image, ensure: () => Promise.resolve(this.plugin.image) }),
        ),
    });
    Object.defineProperty(cephImage, 'reference', { get: () => this.plugin.image });
    const duplicate = Object.defineProperty(stub<Deps['duplicate']>({}), 'host', {
      get: () => (this.isDuplicate ? 'two' : null),
    });
    const inspect = (_ctx: unknown, _kind: unknown, id: string) =>
      Promise.resolve(this.hasOldImages || id === this.plugin.image ? {} : null);
    return stub({
      paths: this.paths,
      clusterId: 'cluster',
      config: stub<Deps['config']>({ drainTimeoutMs: 1000, targetAddress: own.address }),
      records: stub<Deps['records']>({ nodeRecords: () => [] }),
      duplicate,
      isBeingTakenDown: () => this.isBeingTakenDown,
      engine: stub<Deps['engine']>({
        cephImage,
        answers: () => Promise.resolve(true),
        inspect: inspect as Deps['engine']['inspect'],
      }),
      roles: stub<Deps['roles']>({
        observe: (_ctx, name) => {
          const lines = this.containers.get(name)?.spec.lines;
          const status = lines ? stub<RoleStatus>(this.status) : null;
          return Promise.resolve({ present: true, specHash: null, status, settings: new Map(lines) });
        },
        ensure: (_ctx, wanted) => {
          if (this.startFailure) return Promise.reject(this.startFailure);
          const formats = wanted.spec.lines.some(([key]) => key === 'format');
          this.log.push(`${formats ? 'format' : 'start'} ${daemonOf(wanted.container.name)}`);
          this.containers.set(wanted.container.name, wanted);
          return Promise.resolve(stub<RoleStatus>(this.status));
        },
        remove: (_ctx, name, graceSeconds) => {
          if (this.containers.delete(name))
            this.log.push(`${graceSeconds > 0 ? 'stop' : 'kill'} ${daemonOf(name)}`);
          return Promise.resolve();
        },
      }),
    });
  }
}

let host: Host;
let member: LocalMember;

beforeEach(() => {
  host = new Host();
  ({ member } = host);
  vi.spyOn(devices, 'resolveDevice').mockImplementation((given) => Promise.resolve(given));
  vi.spyOn(blockDevices, 'listDisks').mockImplementation(() =>
    Promise.resolve([host.first, host.second].filter(existsSync)),
  );
  vi.spyOn(blockDevices, 'sizeOfDisk').mockResolvedValue(DISK_BYTES);
  vi.spyOn(blockDevices, 'findUse').mockResolvedValue(null);
  vi.spyOn(blockDevices, 'readSignature').mockImplementation((_ctx, disk) =>
    Promise.resolve(contentOf(disk).startsWith(LABEL) ? { type: 'ceph_bluestore', uuid: '' } : null),
  );
  vi.spyOn(memory, 'findMemoryProblems').mockImplementation(() => Promise.resolve([]));
  vi.spyOn(memory, 'rejectMediumInMemory').mockResolvedValue();
});

afterEach(() => {
  hookFailPoints(null);
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  rmSync(host.root, { recursive: true });
});

/** Returns the bytes of a disk that are not zero. */
function contentOf(disk: string): string {
  const bytes = readFileSync(disk);
  let text = '';
  for (let at = 0; at < bytes.length; at += BLANK_BLOCK.length) {
    const block = bytes.subarray(at, at + BLANK_BLOCK.length);
    if (!block.equals(BLANK_BLOCK)) text += block.toString('latin1').replaceAll('\0', '');
  }
  return text;
}

function writeTo(disk: string, text: string, offset = 0): number {
  const data = readFileSync(disk);
  const writtenBytes = data.write(text, offset);
  writeFileSync(disk, data);
  return writtenBytes;
}

function prepare(medium: Medium = { device: host.second }, id = fsid): Promise<string> {
  const monitorMap = { id: 'first', members: [own, peer] };
  return member.prepare(ctx, { pool: { ...pool, fsid: id }, member: own, medium, monitorMap });
}

const start = (daemon: Daemon) => member.start(ctx, { fsid, daemon, id: '1' });

async function join(medium?: Medium): Promise<void> {
  await prepare(medium);
  for (const daemon of DAEMONS) await start(daemon);
  host.log.length = 0;
}

/** As after a reboot in which the kernel has found the disks in another order. */
function swapDisks(): void {
  renameSync(host.first, `${host.first}.old`);
  renameSync(host.second, host.first);
  renameSync(`${host.first}.old`, host.second);
  host.containers.clear();
}

async function problemOf(daemon: Daemon): Promise<string | undefined> {
  return (await member.report(ctx, null)).copy?.daemons[daemon]?.problem?.code;
}

/** Leaves out the blockers that depend on the memory and the disk of this machine. */
async function blockersOf(device: string, id = fsid): Promise<string[]> {
  vi.mocked(blockDevices.sizeOfDisk).mockResolvedValueOnce(4 * GIB);
  const all = await member.findBlockers(ctx, { fsid: id, medium: { device } });
  return all.filter((blocker) => !/free memory|free space/.test(blocker));
}

it.each([
  ['file', () => null],
  ['device', () => host.second],
])('a new %s and its label survive a power failure', async (_medium, deviceOf) => {
  mkdirSync(host.file(), { recursive: true });
  const disk = await DiskModel.watch(host.root, /^$/);
  await prepareDisk(
    ctx,
    host.paths,
    stub<MemberFile>({ pool, osdUuid: fsid, device: deviceOf(), sizeBytes: MIB }),
  );
  disk.requireSafe('the format');
  expect([...disk.violations]).toEqual([]);
});

describe('a device', () => {
  it('is not written if somebody mounts it after the check', async () => {
    const { open } = promises;
    // As the kernel does for a mounted device. For the file of this test, it ignores the flag.
    vi.spyOn(promises, 'open').mockImplementation((file, flags, mode) =>
      file === host.second && (Number(flags) & constants.O_EXCL) !== 0
        ? Promise.reject(new Error('EBUSY'))
        : open(file, flags, mode),
    );
    vi.spyOn(devices, 'requireBlankDevice').mockResolvedValue();
    syncBuiltinESMExports();
    await expect(prepare()).rejects.toThrow('EBUSY');
    expect(contentOf(host.second)).toBe('');
  });

  it.each<[string, string, () => unknown]>([
    ['has data at its start', 'conflict', () => writeTo(host.second, 'orders', 4096)],
    ['has data at its end', 'conflict', () => writeTo(host.second, 'raid', DISK_BYTES - 4096)],
    ['belongs to another Ceph', 'conflict', () => writeTo(host.second, `${LABEL}${OTHER_FSID}\n`)],
    [
      'has a signature elsewhere',
      'conflict',
      () => vi.mocked(blockDevices.readSignature).mockResolvedValue({ type: 'zfs_member', uuid: '' }),
    ],
    ['is mounted', 'in_use', () => vi.mocked(blockDevices.findUse).mockResolvedValue('is mounted')],
  ])('that %s is neither offered, nor taken, nor erased', async (_name, code, arrange) => {
    arrange();
    const before = contentOf(host.second);
    expect(await blockersOf(host.second)).toHaveLength(1);
    await expect(prepare()).rejects.toMatchObject({ code });
    await expect(prepare(), 'a repetition').rejects.toMatchObject({ code });
    await expect(start('osd')).rejects.toMatchObject({ code: 'not_found' });
    await member.erase(ctx, { fsid });
    expect(contentOf(host.second)).toBe(before);
  });

  it('that is blank gets the label of its OSD, once', async () => {
    expect(await blockersOf(host.second)).toEqual([]);
    const uuid = await prepare();
    expect([contentOf(host.first), contentOf(host.second)]).toEqual(['', `${LABEL}${uuid}\n`]);
    writeFileSync(host.second, Buffer.alloc(DISK_BYTES));
    expect(await prepare()).toBe(uuid);
    expect(contentOf(host.second)).toBe('');
  });

  it('is known as ours after a crash that follows its label', async () => {
    hookFailPoints((point) =>
      point === 'after member disk' ? Promise.reject(new Error('crash')) : undefined,
    );
    await expect(prepare()).rejects.toThrow('crash');
    await member.erase(ctx, { fsid });
    expect(contentOf(host.second)).toBe('');
  });

  it('is not taken while the cluster is taken down', async () => {
    host.isBeingTakenDown = true;
    await expect(prepare()).rejects.toMatchObject({ code: 'conflict' });
    expect(contentOf(host.second)).toBe('');
  });

  it('is found again by an interrupted preparation, which leaves the disk that has its name now', async () => {
    writeTo(host.first, 'orders');
    await prepare();
    writeFileSync(host.file('member.json'), JSON.stringify({ ...(await member.file()), isPrepared: false }));
    swapDisks();
    await prepare();
    expect(contentOf(host.second)).toBe('orders');
  });

  it('may replace the copy that it has, but no other data', async () => {
    writeTo(host.first, 'orders');
    await join();
    expect(await blockersOf(host.second)).toEqual([]);
    expect(await blockersOf(host.first)).toHaveLength(1);
  });

  it('is used and erased under its new name, and the disk of another Ceph under its old name is not', async () => {
    const theirs = `${LABEL}${OTHER_FSID}\n`;
    writeTo(host.first, theirs);
    await join();
    swapDisks();
    await member.maintain(ctx, null);
    expect(host.containers.get('openebs-ceph-osd')?.container.devices).toEqual([host.first]);
    expect((await member.file())?.device).toBe(host.first);
    swapDisks();
    await member.erase(ctx, { fsid });
    expect([contentOf(host.first), contentOf(host.second)]).toEqual([theirs, '']);
  });

  it('that is missing is replaced by no blank one', async () => {
    await join();
    writeFileSync(host.second, Buffer.alloc(DISK_BYTES));
    host.containers.clear();
    await member.maintain(ctx, null);
    expect(host.log).toEqual(['start mon', 'start mgr']);
    expect([await problemOf('osd'), contentOf(host.second)]).toEqual(['file_missing', '']);
    await expect(member.grow(ctx, { fsid, sizeBytes: null })).rejects.toMatchObject({ code: 'not_found' });
  });
});

describe('the daemons', () => {
  it.each([
    ['a file', () => ({ sizeBytes: MIB }), ['osd', 'disk.img'], () => []],
    ['a device', () => ({ device: host.second }), ['osd'], () => [host.second]],
  ])('see only their own data, with %s', async (_name, medium, files, disks) => {
    await join(medium());
    const seen = [...host.containers.values()].map(({ container }) => [
      container.binds?.map(({ source }) => path.basename(source)),
      container.devices,
    ]);
    expect(seen).toEqual([
      [['mon'], []],
      [[], []],
      [files, disks()],
    ]);
  });

  it('do not keep a container whose device has another name now', async () => {
    await join();
    const running = [...host.containers];
    swapDisks();
    for (const [name, container] of running) host.containers.set(name, container);
    host.status = { state: 'error', code: 'file_missing', error: 'its disk has other data' };
    await start('osd');
    expect(host.log).toEqual(['kill osd', 'start osd']);
  });

  it('are formatted once, whatever is missing later', async () => {
    await prepare({ sizeBytes: MIB });
    for (const daemon of [...DAEMONS, ...DAEMONS]) await start(daemon);
    expect(host.log.filter((line) => line.startsWith('format'))).toEqual(['format mon', 'format osd']);
    host.log.length = 0;
    host.containers.clear();
    for (const name of ['mon', 'disk.img']) rmSync(host.file(name), { recursive: true });
    await prepare({ sizeBytes: MIB });
    for (const daemon of ['mon', 'osd'] as const)
      await expect(start(daemon)).rejects.toMatchObject({ code: 'not_found' });
    await member.maintain(ctx, null);
    expect(host.log).toEqual(['start mgr']);
    expect([await problemOf('mon'), await problemOf('osd')]).toEqual(['file_missing', 'file_missing']);
  });

  it('report lost data by the code of the role, not by its words', async () => {
    await join();
    expect(await problemOf('mon')).toBeUndefined();
    host.status = { state: 'error', code: 'file_missing', error: 'its store is gone' };
    expect(await problemOf('mon')).toBe('file_missing');
    host.status = { state: 'error', error: 'a library is missing' };
    expect(await problemOf('mon')).toBe('not_running');
    host.containers.clear();
    host.startFailure = new AppError('not_found', 'the image is missing');
    await member.maintain(ctx, null);
    expect(await problemOf('mon')).toBe('not_running');
  });

  it('keep their image until an upgrade, which never goes back', async () => {
    await join();
    const imageOf = (daemon: Daemon) => host.containers.get(`openebs-ceph-${daemon}`)?.container.image;
    host.plugin = { image: 'ceph:0', version: { ...VERSION, number: '20.2.3' } };
    await expect(member.upgrade(ctx, { fsid, daemon: 'mon' })).rejects.toMatchObject({ code: 'conflict' });
    host.plugin = { image: 'ceph:2', version: { ...VERSION, number: '20.2.10' } };
    for (let count = 0; count < 2; count += 1) await member.upgrade(ctx, { fsid, daemon: 'mon' });
    expect(host.log).toEqual(['stop mon', 'start mon', 'start mon']);
    host.containers.clear();
    await member.maintain(ctx, null);
    expect([imageOf('mon'), imageOf('osd')]).toMatchObject([{ id: 'ceph:2' }, { id: 'ceph:1' }]);
    host.containers.clear();
    host.hasOldImages = false;
    await member.maintain(ctx, null);
    expect([...host.containers.keys()]).toEqual(['openebs-ceph-mon']);
  });

  it.each<[string, Partial<Host>]>([
    ['on a clone of a host', { isDuplicate: true }],
    ['while the cluster is taken down', { isBeingTakenDown: true }],
    ['while they drain', { status: { state: 'draining' } }],
  ])('are not started %s', async (_name, facts) => {
    await join();
    Object.assign(host, facts);
    await member.maintain(ctx, null);
    expect(host.log).toEqual([]);
  });

  it('take the members only from the record of their own pool', async () => {
    await join();
    await member.maintain(ctx, { ...pool, fsid: OTHER_FSID, members: [peer] });
    expect((await member.file())?.members).toEqual([own, peer]);
    await member.maintain(ctx, { ...pool, members: [own] });
    expect((await member.file())?.members).toEqual([own]);
  });

  it('take no list of monitors without their own', async () => {
    await join();
    const setMonitors = (...members: (typeof own)[]) =>
      member.setMonitors(ctx, { fsid, monitorMap: { id: 'second', members } });
    await expect(setMonitors(peer)).rejects.toMatchObject({ code: 'invalid_argument' });
    await setMonitors(peer, { ...own, address: '10.1.0.1' });
    expect(await member.file()).toMatchObject({ address: '10.1.0.1', monitorMap: { id: 'second' } });
    expect(host.containers.get('openebs-ceph-mon')?.spec.lines).toContainEqual(['start', 'second']);
  });

  it('lose only the data of the monitor when it is replaced', async () => {
    await join({ sizeBytes: MIB });
    const members = [own, { ...peer, address: '10.1.0.2' }];
    await member.eraseMonitor(ctx, { fsid, members });
    expect(await member.file()).toMatchObject({ members, monitorMap: { members } });
    expect(['mon', 'osd', 'disk.img'].map((name) => existsSync(host.file(name)))).toEqual([
      false,
      true,
      true,
    ]);
    for (const daemon of ['mon', 'osd'] as const) await start(daemon);
    expect(host.log).toEqual(['kill mon', 'format mon', 'start mon', 'start osd']);
  });
});

describe('the copy', () => {
  it('grows with its data, and never shrinks', async () => {
    await join({ sizeBytes: MIB });
    await member.fill(ctx, { fsid, sizeBytes: MIB });
    writeTo(host.file('disk.img'), 'orders', 4096);
    const grow = (sizeBytes: number) => member.grow(ctx, { fsid, sizeBytes });
    expect([await grow(2 * MIB), await grow(MIB)]).toEqual([2 * MIB, 2 * MIB]);
    expect(statSync(host.file('disk.img')).size).toBe(2 * MIB);
    expect(contentOf(host.file('disk.img'))).toMatch(/^bluestore.*orders$/s);
  });

  it('gets its zeros behind its data, also if two calls overlap', async () => {
    await prepare({ sizeBytes: MIB });
    const fill = (sizeBytes: number) => member.fill(ctx, { fsid, sizeBytes });
    expect(statSync(host.file('disk.img')).size).toBeLessThan(MIB);
    expect(await fill(MIB)).toBe(0);
    writeTo(host.file('disk.img'), 'orders', MIB - 6);
    expect(await Promise.all([fill(2 * MIB), fill(2 * MIB), fill(MIB)])).toEqual([0, 0, 0]);
    expect(statSync(host.file('disk.img')).size).toBe(2 * MIB);
    expect(contentOf(host.file('disk.img'))).toMatch(/^bluestore.*orders$/s);
  });

  it('gets no zeros for a size that its disk cannot take, and counts those of a canceled growth', async () => {
    await prepare({ sizeBytes: MIB });
    await member.fill(ctx, { fsid, sizeBytes: 3 * MIB });
    await expect(member.fill(ctx, { fsid, sizeBytes: 2 ** 52 })).rejects.toMatchObject({ code: 'no_space' });
    for (const daemon of DAEMONS) await start(daemon);
    expect(await member.grow(ctx, { fsid, sizeBytes: 2 * MIB })).toBe(3 * MIB);
  });

  it('is changed by no call for another pool', async () => {
    await join();
    const [before, other] = [await member.file(), { fsid: OTHER_FSID }];
    expect(await blockersOf(host.first, OTHER_FSID)).toHaveLength(1);
    await expect(prepare({ device: host.first }, OTHER_FSID)).rejects.toMatchObject({ code: 'conflict' });
    for (const call of [
      () => member.eraseMonitor(ctx, { ...other, members: [own] }),
      () => member.setMonitors(ctx, { ...other, monitorMap: { id: 'second', members: [own] } }),
      () => member.grow(ctx, { ...other, sizeBytes: null }),
      () => member.fill(ctx, { ...other, sizeBytes: MIB }),
    ])
      await expect(call()).rejects.toMatchObject({ code: 'not_found' });
    await member.erase(ctx, other);
    expect([await member.file(), host.log]).toEqual([before, []]);
  });

  it.each(['mon', 'osd', 'disk.img'])('stays if it has %s, but no file that names its pool', async (name) => {
    mkdirSync(host.file(name), { recursive: true });
    expect(await blockersOf(host.second)).toHaveLength(1);
    await expect(prepare()).rejects.toMatchObject({ code: 'conflict' });
    await expect(member.erase(ctx, { fsid })).rejects.toMatchObject({ code: 'conflict' });
    expect(existsSync(host.file(name))).toBe(true);
  });

  it('is erased after its daemons have ended', async () => {
    await join();
    const { eraseDevice } = devices;
    vi.spyOn(devices, 'eraseDevice').mockImplementation((device) => {
      host.log.push('erase');
      return eraseDevice(device);
    });
    await member.erase(ctx, { fsid });
    expect(host.log).toEqual(['kill mon', 'kill mgr', 'kill osd', 'erase']);
    expect([existsSync(host.file()), contentOf(host.second)]).toEqual([false, '']);
  });

  it('is purged only with the cluster that has its pool', async () => {
    await join();
    const state: State = createMemoryState();
    const isKeptWith = async (id: string | null) => {
      const value = poolRecord.encode({ ...pool, fsid: id ?? fsid, members: [own], schema: 1 });
      if (id !== null) await state.transact(ctx, { if: [], then: [{ put: POOL_KEY, value }] });
      await clusterExtension.purge!(ctx, state, host.paths);
      return existsSync(host.file());
    };
    expect([await isKeptWith(null), await isKeptWith(OTHER_FSID), await isKeptWith(fsid)]).toEqual([
      true,
      true,
      false,
    ]);
  });
});
