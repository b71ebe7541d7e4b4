/**
 * The commands with which the plugin administers its Ceph. Each is idempotent, and throws like `Ceph.ask`.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import {
  type Ceph,
  CephError,
  type CephPool,
  type CephResult,
} from '../../../dataplane/pools/ceph/client/ceph.js';
import { AppError, hasCode } from '../../../errors.js';
import {
  COPIES,
  drainPortOf,
  type Member,
  monitorAddress,
  type PoolSettings,
  secretShape,
} from '../record.js';
import { CLIENT_SETTINGS, type Daemon } from './configuration.js';
import { type CephState, hasManager, type Osd, parseOsds, parseState } from './state.js';

export const RBD_POOL = 'openebs';
export const CLIENT_USER = 'openebs';

/** An election of the monitors takes up to 4 s. */
const OBSERVE_MS = 8000;
const MANAGER_MS = 5000;
const BENCH_SECONDS = 3;

const keysShape = z.tuple([z.object({ key: secretShape })]);

/** Returns what a client needs to log in as the administrator. */
export function adminLogin(pool: PoolSettings, addresses: readonly string[]): CephPool {
  return {
    name: pool.name,
    fsid: pool.fsid,
    monitors: [...new Set(addresses)].map((address) => monitorAddress(pool, address)),
    user: 'admin',
    key: pool.adminSecret,
    rbdPool: RBD_POOL,
    namespace: '',
    replicated: { drainPort: drainPortOf(pool) },
  };
}

/** The part of `HostCephAdmin` that its callers use. */
export type CephAdmin = Pick<HostCephAdmin, keyof HostCephAdmin>;

export class HostCephAdmin {
  readonly #ceph: Ceph;
  readonly #login: CephPool;

  constructor(ceph: Ceph, login: CephPool) {
    this.#ceph = ceph;
    this.#login = login;
  }

  /** @throws `unavailable` if the monitors have no majority */
  async observe(ctx: Ctx): Promise<CephState> {
    const ask = (prefix: string, timeoutMs: number) =>
      this.#ceph.ask(ctx, this.#login, { prefix }, { timeoutMs });
    const status = await ask('status', OBSERVE_MS);
    const askManager = (prefix: string) =>
      hasManager(status) ? ask(prefix, MANAGER_MS).catch(() => null) : null;
    const [osdDf, osdPerf, pgLs] = await Promise.all([
      askManager('osd df'),
      askManager('osd perf'),
      askManager('pg ls'),
    ]);
    // Last, so that no report of a group is newer than the list of the OSDs that are up.
    const [monDump, osdDump] = await Promise.all([ask('mon dump', OBSERVE_MS), ask('osd dump', OBSERVE_MS)]);
    return parseState({ status, monDump, osdDump, osdDf, osdPerf, pgLs });
  }

  /** Asks only the monitors, because the manager may have been on a lost host. So the sizes are 0. */
  async osds(ctx: Ctx): Promise<Osd[]> {
    return parseOsds({ osdDump: await this.#ask(ctx, 'osd dump', {}) });
  }

  /** Adds an OSD to Ceph's map. Returns its ID and its key. */
  async addOsd(ctx: Ctx, uuid: string): Promise<{ readonly id: number; readonly secret: string }> {
    const { osdid: id } = z.object({ osdid: z.int() }).parse(await this.#ask(ctx, 'osd new', { uuid }));
    const caps = ['mon', 'allow profile osd', 'mgr', 'allow profile osd', 'osd', 'allow *'];
    return { id, secret: await this.#keyOf(ctx, `osd.${String(id)}`, caps) };
  }

  keyOfManager(ctx: Ctx, { name }: Pick<Member, 'name'>): Promise<string> {
    return this.#keyOf(ctx, `mgr.${name}`, ['mon', 'allow profile mgr']);
  }

  /** Returns the key with which hosts use the volumes. */
  keyOfClient(ctx: Ctx): Promise<string> {
    return this.#keyOf(ctx, `client.${CLIENT_USER}`, [
      'mon',
      'profile rbd',
      'osd',
      `profile rbd pool=${RBD_POOL}`,
    ]);
  }

  /** Creates the RBD pool, and resolves when it takes writes. */
  async createPool(ctx: Ctx, members: number): Promise<void> {
    for (const [name, value] of Object.entries(CLIENT_SETTINGS))
      await this.#ask(ctx, 'config set', { who: 'client', name, value: String(value) });
    await this.#ask(ctx, 'health mute', { code: 'MGR_MODULE_ERROR', sticky: true });
    await this.#ask(ctx, 'osd pool create', { pool: RBD_POOL, pg_num: groupsFor(members) });
    await this.#ceph.rbd(ctx, this.#login, ['pool', 'init', RBD_POOL]);
  }

  /** More than three hosts fill evenly only with more groups. */
  async spreadOver(ctx: Ctx, members: number): Promise<void> {
    if (members > COPIES) await this.#setOnPool(ctx, 'pg_num', groupsFor(members));
  }

  setCopiesForWrite(ctx: Ctx, copies: number): Promise<void> {
    return this.#setOnPool(ctx, 'min_size', copies);
  }

  /** Gives an OSD a share of the data that fits its size. */
  async weigh(ctx: Ctx, { id, sizeBytes }: Osd): Promise<void> {
    await this.#ask(ctx, 'osd crush reweight', { name: `osd.${String(id)}`, weight: sizeBytes / 2 ** 40 });
  }

  /** Lets Ceph move all data away from an OSD, or back to it. */
  async setIn(ctx: Ctx, { id }: Osd, isIn: boolean): Promise<void> {
    await this.#ask(ctx, isIn ? 'osd in' : 'osd out', { ids: [String(id)] });
  }

  /** Returns false if Ceph says that writers would wait without this daemon. */
  async mayStop(ctx: Ctx, daemon: Exclude<Daemon, 'mgr'>, id: string): Promise<boolean> {
    try {
      await this.#ask(ctx, `${daemon} ok-to-stop`, { ids: [id] });
      return true;
    } catch (reason) {
      if (reason instanceof CephError) return false;
      throw reason;
    }
  }

  /**
   * Only two other OSDs can report one as down. So a single survivor would wait 15 minutes for the others.
   */
  async markDown(ctx: Ctx, { id }: Osd): Promise<void> {
    await this.#ask(ctx, 'osd down', { ids: [String(id)] });
  }

  /** Removes an OSD for good, also one that still runs. Its data is of no use afterwards. */
  async removeOsd(ctx: Ctx, osd: Osd): Promise<void> {
    const name = `osd.${String(osd.id)}`;
    await this.#ask(ctx, 'osd set-group', { flags: 'noup', who: [name] });
    await this.markDown(ctx, osd);
    await this.#ask(ctx, 'osd purge-actual', { id: osd.id, yes_i_really_mean_it: true });
  }

  /** Removes what is left of a member without its OSD. */
  async removeMember(ctx: Ctx, member: Member): Promise<void> {
    await this.#ask(ctx, 'osd crush rm', { name: member.name });
    await this.#ask(ctx, 'auth rm', { entity: `mgr.${member.name}` }).catch((reason: unknown) => {
      if (!hasCode(reason, 'not_found')) throw reason;
    });
    await this.removeMonitor(ctx, member);
  }

  async removeMonitor(ctx: Ctx, { name }: Member): Promise<void> {
    await this.#ask(ctx, 'mon rm', { name });
  }

  /** Replaces the damaged copies of a group with intact ones. */
  async repairGroup(ctx: Ctx, pgid: string): Promise<void> {
    await this.#ask(ctx, 'pg repair', { pgid });
  }

  /** Ends an upgrade: Ceph may use the formats of this release from now on. */
  async requireRelease(ctx: Ctx, release: string): Promise<void> {
    await this.#ask(ctx, 'osd require-osd-release', { release });
  }

  /** Returns the names of all RBD images. */
  async images(ctx: Ctx): Promise<string[]> {
    const listed = await this.#ceph
      .rbd(ctx, this.#login, ['ls', '--format=json', RBD_POOL])
      .catch((reason: unknown) => {
        if (hasCode(reason, 'not_found')) return '[]';
        throw reason;
      });
    return z.array(z.string()).parse(JSON.parse(listed));
  }

  /** Returns how many writes of 4 KiB reach the disks of all copies in a second, one after the other. */
  async measureCommits(ctx: Ctx): Promise<number> {
    const bench = ['bench', String(BENCH_SECONDS), 'write', '-b', '4096', '-t', '1'];
    const result = await this.run(ctx, ['rados', '--pool', RBD_POOL, ...bench], 60_000);
    const seconds = Number(/^Average Latency\(s\): +([\d.e-]+)/m.exec(result.stdout.toString())?.[1]);
    if (result.code !== 0 || !(seconds > 0)) throw new CephError(this.#login, result);
    return Math.round(1 / seconds);
  }

  /** Runs a program of Ceph as the administrator. */
  run(ctx: Ctx, command: readonly string[], timeoutMs: number): Promise<CephResult> {
    return this.#ceph.run(ctx, this.#login, command, { timeoutMs });
  }

  async #setOnPool(ctx: Ctx, name: string, value: number): Promise<void> {
    await this.#ask(ctx, 'osd pool set', { pool: RBD_POOL, var: name, val: String(value) });
  }

  async #keyOf(ctx: Ctx, entity: string, caps: readonly string[]): Promise<string> {
    return keysShape.parse(await this.#ask(ctx, 'auth get-or-create', { entity, caps }))[0].key;
  }

  #ask(ctx: Ctx, prefix: string, fields: Readonly<Record<string, unknown>>): Promise<unknown> {
    return this.#ceph.ask(ctx, this.#login, { prefix, ...fields });
  }
}

/** Ceph wants a power of two. */
function groupsFor(members: number): number {
  return members > COPIES ? 128 : 32;
}

/** The programs of the Ceph image that need no Ceph. */
export type CephTools = Pick<HostCephTools, keyof HostCephTools>;

export const versionShape = z.object({
  /** Such as `20.2.4`. */
  number: z.string().regex(/^\d+\.\d+\.\d+$/),
  /** Such as `tentacle`. */
  release: z.string().regex(/^[a-z]+$/),
});
export type CephVersion = z.infer<typeof versionShape>;

/** Returns a negative number if the first version is older. */
export function compareVersions(one: CephVersion, other: CephVersion): number {
  return one.number.localeCompare(other.number, 'en', { numeric: true });
}

const NO_POOL: CephPool = {
  name: 'new',
  fsid: '',
  monitors: [],
  user: 'none',
  key: '',
  rbdPool: '',
  namespace: '',
};

export class HostCephTools {
  readonly #ceph: Ceph;
  #version: CephVersion | null = null;

  constructor(ceph: Ceph) {
    this.#ceph = ceph;
  }

  /** Returns the version of Ceph in the image of this plugin. */
  async version(ctx: Ctx): Promise<CephVersion> {
    if (this.#version) return this.#version;
    const printed = await this.#run(ctx, ['ceph-mon', '--version']);
    const [, number, release] = /^ceph version ([\d.]+)\S* \(\w*\) (\w+)/.exec(printed) ?? [];
    return (this.#version = versionShape.parse({ number, release }));
  }

  /** Ceph makes its keys itself, because their type changes with its releases. */
  async newKey(ctx: Ctx): Promise<string> {
    return secretShape.parse(await this.#run(ctx, ['ceph-authtool', '--gen-print-key']));
  }

  async #run(ctx: Ctx, command: readonly string[]): Promise<string> {
    const { code, stderr, stdout } = await this.#ceph.run(ctx, NO_POOL, command);
    if (code === 0) return stdout.toString().trim();
    throw new AppError('unavailable', `${command.join(' ')} has failed: ${stderr.trim()}`);
  }
}
