/** Removes the mounts of other programs that the plugin has inherited at its start. */
import { realpath } from 'node:fs/promises';
import type { Ctx } from '../../context.js';
import { runCommand } from '../command.js';
import { type MountEntry, readMounts, contains } from '../../lib/mount-info.js';

/**
 * Unmounts the plugin's copies of other programs' mounts. The plugin gets /var/lib with everything that is
 * mounted below it, also the file systems of running containers, which would otherwise stay mounted after the
 * containers stop. Keeps a copy if the original would be unmounted too: if its parent mount is shared, or the
 * parent of any mount below it, because a lazy unmount includes everything below.
 *
 * Since version 28, Docker makes the plugin's whole mount tree shared, despite `rslave` in config.json. Then
 * no copy could be unmounted, and that of a volume's mount would keep its device for ever. So this first
 * makes the tree a slave: mounts propagate from the host to the plugin, but not back.
 */
export async function pruneMounts(ctx: Ctx, below: string, keep: string): Promise<void> {
  const slave = await runCommand(ctx, 'mount', ['--make-rslave', below]);
  if (slave.code !== 0)
    ctx.log.warn(
      { below, stderr: slave.stderr },
      'cannot separate the mounts of the plugin from the host: devices of unmounted volumes may stay in use, and other hosts then cannot mount these volumes',
    );
  const kept = await realpath(keep);
  // A mount can hide others, which the next round reaches. With a shared root, each volume has such a second
  // mount.
  for (let before = Infinity; ;) {
    const copies = prunable(await readMounts(), below, kept);
    if (copies.length === 0 || copies.length >= before) return;
    before = copies.length;
    const mountpoints = new Set(copies.map(({ mountpoint }) => mountpoint));
    const { code, stderr } = await runCommand(ctx, 'umount', ['--lazy', '--no-canonicalize', ...mountpoints]);
    if (code !== 0) ctx.log.debug({ stderr }, 'cannot unmount all copies of other mounts');
  }
}

/** Selects the mounts to unmount, deepest first. */
export function prunable(entries: readonly MountEntry[], below: string, keep: string): MountEntry[] {
  const byId = new Map(entries.map((entry) => [entry.id, entry]));
  const isShared = (entry: MountEntry | undefined) =>
    entry?.propagation.some((field) => field.startsWith('shared:')) ?? true;
  const children = Map.groupBy(entries, (entry) => entry.parent);
  const carriesShared = (entry: MountEntry): boolean =>
    (children.get(entry.id) ?? []).some((child) => isShared(entry) || carriesShared(child));
  return entries
    .filter(({ mountpoint }) => mountpoint.startsWith(`${below}/`))
    .filter(({ mountpoint }) => !contains(keep, mountpoint) && !contains(mountpoint, keep))
    .filter((entry) => !isShared(byId.get(entry.parent)) && !carriesShared(entry))
    .toSorted((one, other) => other.mountpoint.length - one.mountpoint.length);
}
