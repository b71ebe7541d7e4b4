/**
 * This host's copy of the pool. It answers the calls of routes.ts, and keeps its daemons running.
 *
 * INVARIANTS
 * - It deletes data only for a call that names its pool, never because of what a record says or lacks.
 * - It needs neither etcd nor another host to run its daemons.
 */
import { statfs } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../../context.js';
import { makeDirectory } from '../../../dataplane/directories.js';
import { sizeOfDisk } from '../../../dataplane/pools/file/disks/block-devices.js';
import { resolveDevice } from '../../../dataplane/pools/file/disks/device.js';
import { INSTALL_CEPH_CLIENT } from '../../../docker/ceph-client-files.js';
import { AppError } from '../../../errors.js';
import { isLoopback } from '../../../lib/addresses.js';
import { failPoint } from '../../../lib/fail-points.js';
import { exists, removeDurably } from '../../../lib/files.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import type { Core } from '../../core.js';
import type { CephTools, CephVersion } from '../ceph/admin.js';
import { DAEMONS } from '../ceph/configuration.js';
import { addressShape, newOsdUuid, type PoolRecord } from '../record.js';
import { containerNameOf } from './containers.js';
import { Daemons } from './daemons.js';
import { eraseCopy, fillDisk, growDisk, IMAGE_FILE, prepareDisk } from './disk.js';
import { type MemberFile, memberPath, readMemberFile, writeMemberFile } from './member-file.js';
import { findBlockers, maxImageBytes } from './blockers.js';
import { findUnreachable, PortListener } from './ports.js';
import type { Copy, HostReport, MemberHost } from './routes.js';

export class LocalMember implements MemberHost {
  readonly #core: Core;
  readonly #tools: CephTools;
  readonly #daemons: Daemons;
  readonly #lock = new KeyedMutex();
  readonly #listener = new PortListener();
  #version: CephVersion | null = null;
  #changes = 0;

  constructor(core: Core, tools: CephTools) {
    this.#core = core;
    this.#tools = tools;
    this.#daemons = new Daemons(core, tools);
  }

  /** Returns null if this host has no copy. */
  file(): Promise<MemberFile | null> {
    return readMemberFile(this.#core.paths);
  }

  /**
   * Starts the daemons that do not run, and tells them the members. `report` has those that fail.
   * @param record that of the cluster, whichever pool it is about
   */
  async maintain(ctx: Ctx, record: PoolRecord | null): Promise<void> {
    const { duplicate, engine, isBeingTakenDown, paths, roles } = this.#core;
    // A change can take minutes, and starts the daemons itself.
    if (this.#changes > 0 || (await this.file()) === null) return;
    if (isBeingTakenDown() || duplicate.host !== null || !(await engine.answers(ctx))) return;
    await this.#lock.run('', ctx.signal, async () => {
      let member = await this.file();
      if (
        member?.pool.fsid === record?.fsid &&
        member &&
        record &&
        !isDeepStrictEqual(member.members, record.members)
      )
        await writeMemberFile(paths, (member = { ...member, members: record.members }));
      for (const daemon of DAEMONS) {
        const { status } = await roles.observe(ctx, containerNameOf(daemon)).catch(() => ({ status: null }));
        // Docker is stopping, or the role is busy with its data.
        if (member === null || isBeingTakenDown() || ['draining', 'starting'].includes(status?.state ?? ''))
          continue;
        member = await this.#daemons.run(ctx, member, daemon).catch(() => this.file());
      }
    });
    if (record) this.#version ??= await this.#tools.version(ctx).catch(() => null);
  }

  readonly report: MemberHost['report'] = async (ctx): Promise<HostReport> => {
    const { paths } = this.#core;
    const [member, { bavail, bsize }] = await Promise.all([this.file(), statfs(paths.view(paths.state))]);
    const copy = member && (await this.#describe(ctx, member));
    return { address: this.#address(), freeBytes: bavail * bsize, version: this.#version, copy };
  };

  readonly loadImage: MemberHost['loadImage'] = async (ctx) => {
    await (await this.#core.engine.cephImage.require()).ensure(ctx);
    return (this.#version = await this.#tools.version(ctx));
  };

  readonly findBlockers: MemberHost['findBlockers'] = async (ctx, { fsid, medium }) => {
    const { engine, paths } = this.#core;
    const member = await this.file();
    if (member && member.pool.fsid !== fsid) return [describeOtherCopy(member)];
    const blockers = await findBlockers(ctx, paths, medium, member);
    if (member === null && (await this.#hasUnknownData())) blockers.push(describeUnknownData(paths));
    if (!(await engine.cephImage.isOffered())) blockers.push(`it has no Ceph client: ${INSTALL_CEPH_CLIENT}`);
    return blockers;
  };

  readonly listen: MemberHost['listen'] = async (_ctx, { port }) => {
    this.#listener.close();
    const address = this.#address();
    return port === null || address === null ? [] : await this.#listener.open(address, port);
  };

  readonly connect: MemberHost['connect'] = (_ctx, { addresses, ports }) => findUnreachable(addresses, ports);

  readonly prepare: MemberHost['prepare'] = (ctx, { medium, member: own, monitorMap, pool }) =>
    this.#change(ctx, async () => {
      const { paths } = this.#core;
      this.#listener.close();
      let member = await this.file();
      if (member && member.pool.fsid !== pool.fsid) throw new AppError('conflict', describeOtherCopy(member));
      if (member === null) {
        await this.#rejectUnknownData();
        const device = 'device' in medium ? await resolveDevice(medium.device) : null;
        const sizeBytes = 'sizeBytes' in medium ? medium.sizeBytes : await sizeOfDisk(device ?? '');
        const disk = { osdUuid: newOsdUuid(own), device, sizeBytes, isPrepared: false };
        member = { schema: 1, pool, ...own, ...disk, monitorMap, members: monitorMap.members, daemons: {} };
        await makeDirectory(paths, memberPath(paths));
        await writeMemberFile(paths, member);
      }
      if (!member.isPrepared) {
        await prepareDisk(ctx, paths, member);
        await failPoint('after member disk');
        await writeMemberFile(paths, { ...member, isPrepared: true });
      }
      return member.osdUuid;
    });

  // Not through `#change`: `maintain` must get the lock between these calls, which go on for minutes.
  readonly fill: MemberHost['fill'] = (ctx, { fsid, sizeBytes }) =>
    this.#lock.run('', ctx.signal, async () => {
      const { paths } = this.#core;
      const member = await this.#require(fsid);
      if (member.device !== null || member.pool.isQuick) return 0;
      // Nothing reserves the space of a growth, and the monitor needs the same disk.
      if (sizeBytes > member.sizeBytes && sizeBytes > (await maxImageBytes(paths)))
        throw new AppError('no_space', 'its disk no longer has room for that size: free some space on it');
      return fillDisk(ctx, paths, member, sizeBytes);
    });

  readonly start: MemberHost['start'] = (ctx, { daemon, fsid, id, secret }) =>
    this.#changeCopy(ctx, fsid, (member) => this.#daemons.add(ctx, member, daemon, { id, secret }));

  readonly maxSize: MemberHost['maxSize'] = async (_ctx, { fsid }) =>
    (await this.#require(fsid)).device === null ? maxImageBytes(this.#core.paths) : null;

  readonly grow: MemberHost['grow'] = (ctx, { fsid, sizeBytes }) =>
    this.#change(ctx, async () => {
      const { paths } = this.#core;
      const member = await this.#require(fsid);
      const grown = { ...member, sizeBytes: await growDisk(ctx, paths, member, sizeBytes) };
      await writeMemberFile(paths, grown);
      await failPoint('after member growth');
      return (await this.#daemons.run(ctx, grown, 'osd')).sizeBytes;
    });

  readonly upgrade: MemberHost['upgrade'] = (ctx, { daemon, fsid }) =>
    this.#changeCopy(ctx, fsid, (member) => this.#daemons.upgrade(ctx, member, daemon));

  readonly setMonitors: MemberHost['setMonitors'] = (ctx, { fsid, monitorMap }) =>
    this.#changeCopy(ctx, fsid, async (member) => {
      const own = monitorMap.members.find(({ name }) => name === member.name);
      if (own === undefined) throw new AppError('invalid_argument', 'it is not in the list of the members');
      let changed: MemberFile = { ...member, address: own.address, monitorMap, members: monitorMap.members };
      await writeMemberFile(this.#core.paths, changed);
      // A daemon that has crashed for lack of its address is ready only after a while. Its operation waits
      // for it.
      for (const daemon of DAEMONS)
        changed = await this.#daemons.run(ctx, changed, daemon).catch(() => changed);
    });

  readonly eraseMonitor: MemberHost['eraseMonitor'] = (ctx, { fsid, members }) =>
    this.#changeCopy(ctx, fsid, async (member) => {
      const { paths } = this.#core;
      const daemons = { ...member.daemons, mon: undefined };
      await this.#daemons.kill(ctx, 'mon');
      await removeDurably(paths.view(memberPath(paths, 'mon')));
      await writeMemberFile(paths, { ...member, daemons, members, monitorMap: { id: 'new', members } });
    });

  readonly erase: MemberHost['erase'] = (ctx, { fsid }) =>
    this.#change(ctx, async () => {
      const { paths } = this.#core;
      const member = await this.file();
      if (member && member.pool.fsid !== fsid) return null;
      if (member === null) await this.#rejectUnknownData();
      for (const daemon of DAEMONS) await this.#daemons.kill(ctx, daemon);
      await failPoint('before member erase');
      await eraseCopy(ctx, paths, member);
      return null;
    });

  async #rejectUnknownData(): Promise<void> {
    if (await this.#hasUnknownData()) throw new AppError('conflict', describeUnknownData(this.#core.paths));
  }

  /** Without the member's file, nothing says which pool needs this data. */
  async #hasUnknownData(): Promise<boolean> {
    const { paths } = this.#core;
    const found = ['mon', 'osd', IMAGE_FILE].map((name) => exists(paths.view(memberPath(paths, name))));
    return (await Promise.all(found)).includes(true);
  }

  async #describe(ctx: Ctx, member: MemberFile): Promise<Copy> {
    const { address, name, osdUuid, pool, sizeBytes } = member;
    const daemons: Copy['daemons'] = {};
    for (const daemon of DAEMONS) {
      const entry = member.daemons[daemon];
      if (entry?.isFormatted !== true) continue;
      const problem = await this.#daemons.problemOf(ctx, daemon);
      daemons[daemon] = { problem, version: entry.version, isCurrent: this.#daemons.isCurrent(entry) };
    }
    const isOnDevice = member.device !== null;
    return { name, address, pool: pool.name, fsid: pool.fsid, osdUuid, sizeBytes, isOnDevice, daemons };
  }

  #address(): string | null {
    const { data: address = '::' } = addressShape.safeParse(this.#core.config.targetAddress);
    return isLoopback(address) || ['0.0.0.0', '::'].includes(address) ? null : address;
  }

  async #require(fsid: string): Promise<MemberFile> {
    const member = await this.file();
    if (member?.pool.fsid === fsid) return member;
    throw new AppError('not_found', 'it has no copy of the pool');
  }

  #changeCopy(ctx: Ctx, fsid: string, change: (member: MemberFile) => Promise<unknown>): Promise<null> {
    return this.#change(ctx, async () => {
      await change(await this.#require(fsid));
      return null;
    });
  }

  async #change<Result>(ctx: Ctx, change: () => Promise<Result>): Promise<Result> {
    this.#changes += 1;
    try {
      return await this.#lock.run('', ctx.signal, () => {
        if (this.#core.isBeingTakenDown()) throw new AppError('conflict', 'the cluster is being taken down');
        return change();
      });
    } finally {
      this.#changes -= 1;
    }
  }
}

function describeUnknownData(paths: Core['paths']): string {
  return `${memberPath(paths)} has data, but no member.json. If the other hosts have two copies, or nobody needs that data, delete the directory`;
}

function describeOtherCopy({ pool }: MemberFile): string {
  return (
    `it has a copy of an earlier pool ${pool.name}. Run there "docker openebs pool repair ${pool.name}" to get that pool back, ` +
    `or "docker openebs pool rm --old-copy ${pool.name}" to delete the copy`
  );
}
