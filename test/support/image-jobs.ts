/**
 * Real jobs with the programs of the data-plane image, in namespaces of this machine instead of containers.
 * They need no engine.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { ContainerJobs } from '../../src/dataplane/jobs/container-jobs.js';
import type { SharingJobs } from '../../src/dataplane/jobs/jobs.js';
import type { JobContainerSpec } from '../../src/docker/own-container-options.js';
import { execOk } from './exec.js';

const repository = join(import.meta.dirname, '../..');

/** In `make test`, the image can wait for the lock of the whole build. */
export const BUILD_MS = 900_000;

/**
 * Arguments: an empty directory, the image, the capabilities, and for each mount its source, its target and
 * `ro` or `rw`.
 */
const CONTAINER = `
  mount -t tmpfs job "$1"; cd "$1"; mkdir upper work root
  mount -t overlay job -o "lowerdir=$2,upperdir=upper,workdir=work" root
  mount --rbind /dev root/dev; mount -t proc proc root/proc
  capabilities=$3; shift 3
  while [ $# != 0 ]; do mount --mkdir --rbind -o "$3" "$1" "root$2"; shift 3; done
  exec setpriv --bounding-set "$capabilities" chroot root /usr/local/lib/openebs/openebs-role job`;

/** Builds the image, unless it is up to date. */
export async function buildImage(): Promise<void> {
  await execOk(join(repository, 'plugin/build/image.sh'), [], { timeoutMs: BUILD_MS });
}

/**
 * Returns the jobs of a host. They keep their sockets in `folder`, whose path must be short. Call
 * `buildImage` first.
 */
export function createImageJobs(folder: string, onStart?: () => void): SharingJobs {
  const empty = join(folder, 'container');
  mkdirSync(empty, { recursive: true });
  const ends = new Map<string, Promise<unknown>>();

  function startJob(_ctx: unknown, { name, mounts, capabilities }: JobContainerSpec): Promise<void> {
    const missing = mounts.find(({ source }) => !existsSync(source));
    if (missing) return Promise.reject(new Error(`bind source path does not exist: ${missing.source}`));
    onStart?.();
    const granted = ['SYS_CHROOT', ...capabilities].map((capability) => `+${capability.toLowerCase()}`);
    const args = [
      ...['--mount', '--net', '--pid', '--fork', 'sh', '-ec', CONTAINER, 'job'],
      ...[empty, join(repository, 'build/image'), ['-all', ...granted].join()],
      ...mounts.flatMap(({ source, target, isReadOnly }) => [source, target, isReadOnly ? 'ro' : 'rw']),
    ];
    const env = { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' };
    ends.set(name, once(spawn('unshare', args, { env, stdio: ['ignore', 'ignore', 'inherit'] }), 'exit'));
    return Promise.resolve();
  }

  return new ContainerJobs({
    engine: {
      startJob,
      async removeContainer(_ctx, name) {
        await ends.get(name);
      },
    },
    paths: { jobs: join(folder, 'jobs'), view: (path) => path },
    cluster: 'test',
  });
}
