/**
 * Detects changes of the files, mounts and containers of volumes, at a cost that does not grow with the
 * number of idle volumes.
 */
import { readdir, readFile, stat } from 'node:fs/promises';
import type { Socket } from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Ctx } from '../context.js';
import type { HostPaths } from './host-paths.js';
import type { Mounter } from './mounts/mounter.js';
import { askRole } from './roles/role-client.js';
import { targetName, initiatorName } from './roles/role-container.js';
import { backingDirectory } from './pools/file/layout.js';
import { diskOf, onPool } from './pools/file/pool-directory.js';
import { reserveOf } from './pools/pool-space.js';

/**
 * What has happened to the files of a volume. written: a program has written to disk.img. changed: anything
 * else. lost: the directory is not watched any more.
 */
export type FileEvent = 'written' | 'changed' | 'lost';

/** A volume that this host stores. */
export interface WatchedVolume {
  readonly volumeId: string;
  readonly pool: string;
  /**
   * This host uses the backing file itself. Otherwise programs that only open it are reported too: they may
   * mount it.
   */
  readonly isDirect: boolean;
}

/** What has changed on the host since the last poll. */
export interface HostChanges {
  /** A pool was mounted, replaced, has failed or is full, or the reverse. */
  readonly hasPoolChanged: boolean;
  /** Somebody has added, removed or changed the directories in a pool or in the state directory. */
  readonly hasOtherChange: boolean;
  /** IDs of the volumes whose mounts have changed, for example because the kernel made them read-only. */
  readonly remounted: readonly string[];
}

/** Detects changes on this host. */
export interface Sensors {
  /**
   * Replaces the volume's earlier listener. Returns false if the kernel cannot watch it: then only checks
   * find changes.
   */
  watch(volume: WatchedVolume, listener: (event: FileEvent) => void): Promise<boolean>;
  /**
   * Returns a text that changes with the state of the volume's target and initiator. Empty if neither runs.
   * Never rejects.
   */
  fingerprintOf(ctx: Ctx, volumeId: string): Promise<string>;
  /** Compares the mounts and the pools with those at the last call. */
  pollHost(): Promise<HostChanges>;
}

/** Creates the sensors of this host. They start no program before the first `watch`. */
export function createSensors(paths: HostPaths, mounter: Pick<Mounter, 'connectWatcher'>): Sensors {
  /** By pool, because a watcher waits for the disk of each directory that it gets. */
  const watchers = new Map<string, DirectoryWatcher>();
  return {
    async watch(volume: WatchedVolume, listener: (event: FileEvent) => void): Promise<boolean> {
      const { volumeId, pool, isDirect } = volume;
      const watcher = watchers.get(pool) ?? new DirectoryWatcher(mounter);
      watchers.set(pool, watcher);
      const data = paths.view(backingDirectory(paths, { pool, volumeId }));
      const role = paths.view(paths.container(targetName(volumeId)));
      const add = () =>
        Promise.all([watcher.add(data, isDirect ? 'm' : 'o', listener), watcher.add(role, 'm', listener)]);
      const watched = await onPool(pool, add).catch(() => [false]);
      return watched.every(Boolean);
    },
    async fingerprintOf(ctx: Ctx, volumeId: string): Promise<string> {
      const asked = [targetName(volumeId), initiatorName(volumeId)].map((name) =>
        askRole(ctx, paths.view(paths.container(name)), 'status').then(
          (status) => (status ? JSON.stringify(status) : ''),
          () => `no answer at ${String(performance.now())}`,
        ),
      );
      return (await Promise.all(asked)).join('');
    },
    pollHost: createHostPoller(paths),
  };
}

/** The protocol is in plugin/roles/watcher.c. */
class DirectoryWatcher {
  readonly #mounter: Pick<Mounter, 'connectWatcher'>;
  #socket: Promise<Socket> | null = null;
  /** The callbacks of pending `add` calls, in order. Each gets the number of its directory. */
  readonly #waiting: ((number: number) => void)[] = [];
  readonly #listeners = new Map<number, (event: FileEvent) => void>();

  constructor(mounter: Pick<Mounter, 'connectWatcher'>) {
    this.#mounter = mounter;
  }

  async add(directory: string, letter: 'm' | 'o', listener: (event: FileEvent) => void): Promise<boolean> {
    const socket = await (this.#socket ??= this.#connect());
    if (socket.destroyed) return false;
    return new Promise((resolve) => {
      this.#waiting.push((number) => {
        if (number >= 0) this.#listeners.set(number, listener);
        resolve(number >= 0);
      });
      socket.write(`${letter}${directory}\n`);
    });
  }

  async #connect(): Promise<Socket> {
    const socket = await this.#mounter.connectWatcher().catch((reason: unknown) => {
      this.#socket = null;
      throw reason;
    });
    // `close` follows each error.
    createInterface({ input: socket })
      .on('error', () => undefined)
      .on('line', (line) => {
        this.#read(line.charAt(0), Number(line.slice(1)));
      });
    return socket.on('close', () => {
      this.#socket = null;
      for (const answer of this.#waiting.splice(0)) answer(-1);
      for (const listener of this.#listeners.values()) listener('lost');
      this.#listeners.clear();
    });
  }

  #read(letter: string, number: number): void {
    if (letter === '+') this.#waiting.shift()?.(number);
    else if (number < 0) for (const listener of this.#listeners.values()) listener('changed');
    else this.#listeners.get(number)?.(letter === 'w' ? 'written' : letter === 'x' ? 'lost' : 'changed');
    if (letter === 'x') this.#listeners.delete(number);
  }
}

/** Returns a function that compares the mounts and the pools with those of its last call. */
function createHostPoller(paths: HostPaths): () => Promise<HostChanges> {
  const volumes = `${path.dirname(paths.mountpoint('any'))}/`;
  const state = paths.view(paths.state);
  let last = { mounts: '', pools: '', others: '' };
  return async () => {
    // The checks of the volumes report a pool that the plugin cannot follow.
    const stale = await paths.awaitMounts(paths.state).catch((reason: unknown) => String(reason));
    const before = last;
    const [mounts, disks] = await Promise.all([
      readFile('/proc/self/mountinfo', 'utf8'),
      describeDisks(paths),
    ]);
    last = { mounts, pools: `${disks.pools}${stale ?? ''}`, others: disks.others };
    const changed = mounts === before.mounts ? [] : changedMountpoints(before.mounts, mounts);
    return {
      hasPoolChanged: last.pools !== before.pools || changed.some((one) => isRelated(one, state)),
      hasOtherChange: last.others !== before.others,
      remounted: changed.filter((one) => one.startsWith(volumes)).map((one) => path.basename(one)),
    };
  };
}

/** Whether one of the two directories contains the other. */
function isRelated(one: string, other: string): boolean {
  return `${one}/`.startsWith(`${other}/`) || other.startsWith(`${one}/`);
}

function changedMountpoints(before: string, now: string): string[] {
  const [former, present] = [new Set(before.split('\n')), new Set(now.split('\n'))];
  const lines = [...former, ...present].filter((line) => former.has(line) !== present.has(line));
  return lines.map((line) => line.split(' ')[4] ?? '');
}

async function describeDisks(paths: HostPaths): Promise<{ pools: string; others: string }> {
  const unknown = () => ({ identity: '', changedAt: 0 });
  const describe = async (directory: string) => {
    const { dev, ino, ctimeMs } = await stat(paths.view(directory));
    return { identity: `${directory} ${String(dev)} ${String(ino)}`, changedAt: ctimeMs };
  };
  const describePool = async (pool: string) => {
    const [disk, found] = [await diskOf(paths, pool), await onPool(pool, () => describe(paths.pool(pool)))];
    return { ...found, identity: `${found.identity} ${String(disk.freeBytes < reserveOf(disk))}` };
  };
  const pools = await readdir(paths.view(paths.pools)).catch(() => []);
  const all = await Promise.all([
    describe(paths.containers).catch(unknown),
    ...pools.map((pool) => describePool(pool).catch(unknown)),
  ]);
  return {
    pools: all.map(({ identity }) => identity).join(),
    others: all.map(({ changedAt }) => changedAt).join(),
  };
}
