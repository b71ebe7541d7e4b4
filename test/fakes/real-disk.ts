import { HostDisk } from '../../src/dataplane/user-files/disk.js';

/** Returns the disk of a host without containers, whose files are the real ones below `root`. */
export function realDisk(root = '/'): HostDisk {
  return new HostDisk({
    files: {
      kindOf({ signal }) {
        signal.throwIfAborted();
        return Promise.resolve('unknown');
      },
    },
    findRoot: () => Promise.resolve(root),
    findWritable: () => Promise.resolve([]),
  });
}
