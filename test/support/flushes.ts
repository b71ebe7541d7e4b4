/** Counts the flushes that a commit sends to the disk. The disk of a lab host has none, so this makes one. */
import type { LabHost } from './lab.js';

export interface ModelDisk {
  /** Where it is mounted. It has the empty directories `pool`, `image` and `directory`. */
  readonly directory: string;
  /** Its name in /sys/block. */
  readonly device: string;
}

const COMMITS = 100;

export async function mountModelDisk(host: LabHost, type: 'ext4' | 'xfs'): Promise<ModelDisk> {
  const [file, directory] = [`/var/lib/model-${type}`, `/run/model-${type}`];
  const device = await host.shellOk(`truncate -s 8G ${file}
    mkfs.${type} -q ${type === 'ext4' ? '-E lazy_itable_init=0' : ''} ${file}
    mkdir ${directory}; mount -o loop ${file} ${directory}; cd ${directory}; mkdir -m 700 pool image directory
    basename $(findmnt -no SOURCE ${directory})`);
  return { directory, device };
}

/**
 * Returns the flushes for each commit of 8 KiB to a file in this directory.
 * @param hasOthers other programs flush the disk too, such as Ceph's monitor. This then subtracts the flushes
 * of a pause that is as long as the commits.
 */
export async function countFlushes(
  host: LabHost,
  { device }: ModelDisk,
  directory: string,
  commit: 'overwrites' | 'appends',
  hasOthers = false,
): Promise<number> {
  const [flushes, file] = [`awk '{ print $16 }' /sys/block/${device}/stat`, `${directory}/${commit}`];
  const start = commit === 'overwrites' ? '1m' : '8k';
  // The pause lets the clock of the file systems advance, as it does during a commit on a slow disk.
  const script = `rm -f ${file}; xfs_io -f -c 'pwrite 0 ${start}' -c fsync ${file} >/dev/null; before=$(${flushes})
    for n in $(seq ${String(COMMITS)}); do xfs_io -c "pwrite $((n * 8))k 8k" -c fdatasync ${file} >/dev/null; sleep 0.01; done
    echo $(($(${flushes}) - before))`;
  const sinceMs = performance.now();
  const all = Number(await host.shellOk(script));
  const seconds = ((performance.now() - sinceMs) / 1000).toFixed(2);
  const pause = `before=$(${flushes}); sleep ${seconds}; echo $(($(${flushes}) - before))`;
  return (all - (hasOthers ? Number(await host.shellOk(pause)) : 0)) / COMMITS;
}
