/** The optional Ceph client: on a lab host, or as a process of this machine. The first use builds it. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { CephPool } from '../../src/dataplane/pools/ceph/client/ceph.js';
import { type CephClient, createCeph } from '../../src/dataplane/pools/ceph/client/client.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { CEPH_CLIENT_NAME } from '../../src/dataplane/roles/role-container.js';
import { createRoleObserver } from '../../src/dataplane/roles/role-directory.js';
import { readPackedImage } from '../../src/docker/own-image.js';
import { cephClientDirectory } from '../../src/docker/ceph-client-files.js';
import { execOk } from './exec.js';
import type { LabHost } from './lab.js';
import { repository } from './lab-seed.js';

/** The root file system of the client image, after `buildCephClient`. */
export const cephClientTree = join(repository, 'build/ceph-tree');
const packed = join(repository, 'build/ceph');
let built: Promise<unknown> | undefined;

/** Builds the client unless it is up to date, and returns the name of its image. */
export async function buildCephClient(): Promise<string> {
  await (built ??= execOk(join(repository, 'plugin/build/ceph.sh'), [], { timeoutMs: 900_000 }));
  return (await readPackedImage(packed)).reference;
}

/** Gives the host the client, as install.sh does. The plugin imports the image on first need. */
export async function installCephClient(host: LabHost): Promise<void> {
  const directory = cephClientDirectory(await buildCephClient());
  await host.shellOk(
    `umask 077; mkdir -p ${directory}; cd ${directory}; cp ${packed}/image.tar.gz ${packed}/image.json .; sync . *`,
  );
}

export interface LocalCephClient extends CephClient {
  /** The pid of the process that holds the role's namespaces. */
  readonly pid: number;
  close(): Promise<void>;
}

/** A program with its own root, mounts and processes. It ends with the test run. */
export interface Confined {
  /** The pid of the process that holds its namespaces. */
  readonly pid: number;
  /** All that it has printed. */
  output(): string;
  hasEnded(): boolean;
  /** Resolves when it has printed its first text, or has ended. */
  readonly started: Promise<unknown>;
  kill(): Promise<void>;
}

/**
 * Runs a shell script in a read-only tree, with the devices of this machine.
 * @param directory is writable, as /spec
 */
export function runInTree(tree: string, network: string, directory: string, script: string): Confined {
  // pivot_root, and not chroot, lets go of the machine's mounts, among them the disks of lab hosts.
  const prepare = `
    mount -t tmpfs places /mnt; cd /mnt; mkdir dev proc run spec sys
    mount -t overlay -o lowerdir=/mnt:${tree} root /mnt; cd /mnt
    mount -t proc proc proc; mount --bind /dev dev; mount --bind /sys sys; mount -t tmpfs -o size=4m run run; mount --bind ${directory} spec
    mkdir run/old; pivot_root . run/old; umount --lazy /run/old
    exec env -i PATH=/usr/bin:/usr/sbin sh -ec "$0"`;
  const unshare = ['unshare', '--fork', '--kill-child', '--mount', '--pid', 'sh', '-ec', prepare, script];
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', 'nsenter', `--net=${network}`, ...unshare], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const ended = once(child, 'exit');
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text: string) => (output += text));
  return {
    pid: child.pid!,
    output: () => output,
    hasEnded: () => child.exitCode !== null,
    started: Promise.race([once(child.stdout, 'data'), ended]),
    async kill() {
      child.kill('SIGKILL');
      await ended;
    },
  };
}

/**
 * Starts a real role from the client's files, without Docker, and waits until it listens. Its spec is in the
 * directory.
 */
export async function startLocalRole(network: string, directory: string, name: string): Promise<Confined> {
  const command = `OPENEBS_IMAGE=${await buildCephClient()} exec /usr/local/lib/openebs/openebs-role ${name}`;
  const role = runInTree(cephClientTree, network, directory, command);
  // It logs its first line when it listens.
  await role.started;
  return role;
}

/**
 * Starts the real role from the client's files, without Docker.
 * @param network the network namespace in which Ceph is reachable, such as `LabCeph.network`
 */
export async function startLocalCeph(
  network: string,
  pools: () => readonly CephPool[],
): Promise<LocalCephClient> {
  const reference = await buildCephClient();
  const root = mkdtempSync(join(tmpdir(), 'ceph-client-'));
  const paths = createHostPaths(root, root);
  const directory = paths.view(paths.container(CEPH_CLIENT_NAME));
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, 'spec'), '');
  const role = await startLocalRole(network, directory, 'ceph');
  const nothing = () => Promise.resolve(undefined as never);
  const yes = () => Promise.resolve(true);
  const client = createCeph({
    roles: { ...createRoleObserver(paths, new Set()), ensure: nothing, recreate: nothing, remove: nothing },
    paths,
    engine: { answers: yes, cephImage: { reference, isOffered: yes, prepare: nothing, require: nothing } },
    cluster: 'test',
    pools,
  });
  return {
    ...client,
    pid: role.pid,
    async close() {
      await role.kill();
      rmSync(root, { recursive: true, force: true });
    },
  };
}
