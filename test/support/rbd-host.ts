/** A Ceph pool on a real Ceph, with the real programs of the client image. It needs no engine. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { cephConfig, type CephPool, imageSpec } from '../../src/dataplane/pools/ceph/client/ceph.js';
import { ContainerJobs, type JobOptions } from '../../src/dataplane/jobs/container-jobs.js';
import { imageOf } from '../../src/dataplane/pools/ceph/names.js';
import { createCephPools } from '../../src/dataplane/pools/ceph/ceph-pool.js';
import type { ReplicaKey } from '../../src/dataplane/pools/pool.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import { createLog } from '../../src/log.js';
import { cephClientTree, type LocalCephClient, startLocalCeph } from './ceph-client.js';
import { type LabCeph, RBD_POOL, startCeph } from './ceph.js';
import { waitFor } from './exec.js';

/** Each has an RBD pool of its own. The second one is a namespace. */
export const CEPH_POOLS = ['ceph', 'other'] as const;
const PLACES = {
  ceph: { rbdPool: RBD_POOL, namespace: '' },
  other: { rbdPool: 'second', namespace: 'inner' },
};

/** As in real-pools.ts, because a text moves between both kinds of pools. */
const [TEXT_AT, TEXT_BYTES] = [3 * 2 ** 20 - 10, 64];
const LOCK = 'LD_PRELOAD=/usr/local/lib/openebs/libopenebs-lock.so OPENEBS_EPOCH=1';

/** A QEMU that has an image open for writing, as an initiator has. */
export interface ImageWriter extends AsyncDisposable {
  /** Runs a command of `qemu-io` that reads or writes, and returns its output. */
  run(command: string): Promise<string>;
  /** Leaves its lock behind. */
  kill(): Promise<void>;
}

export class RbdHost {
  readonly #life = new AbortController();
  readonly ctx: Ctx = { log: createLog('silent'), signal: this.#life.signal, requestId: 'test' };
  /** IDs of the volumes that a host uses according to the records. */
  readonly attached = new Set<string>();
  readonly #root = mkdtempSync(join(tmpdir(), 'rbd-'));
  readonly #writers = new Map<string, ImageWriter>();
  readonly #jobs = new ContainerJobs(this.#jobOptions());
  #server!: LabCeph;
  #client!: LocalCephClient;
  #pools: CephPool[] = [];
  #administrator!: CephPool;

  /** Create it at the top of a test file: it runs during all of its tests. */
  constructor() {
    beforeAll(() => this.#start());
    afterAll(async () => {
      this.#life.abort();
      await this.#client.close();
      await this.#server.close();
      rmSync(this.#root, { recursive: true });
    });
  }

  get server(): LabCeph {
    return this.#server;
  }

  /** Returns the pools of a plugin that has just started. */
  startPools(node = 'host'): PoolKind {
    return createCephPools(this.ctx, {
      ceph: this.#client,
      jobs: this.#jobs,
      node,
      requireOwned: () => Promise.resolve(),
      isAttached: (id) => this.attached.has(id),
    });
  }

  /** Returns the name under which `rbd` knows the image of a replica. */
  specOf({ pool, volumeId }: ReplicaKey): string {
    return imageSpec(this.#poolOf(pool), imageOf(volumeId));
  }

  /** 0 removes the quota. */
  async setQuota(pool: string, bytes: number): Promise<void> {
    const quota = { pool: this.#poolOf(pool).rbdPool, field: 'max_bytes', val: String(bytes) };
    await this.#client.ask(this.ctx, this.#administrator, { prefix: 'osd pool set-quota', ...quota });
  }

  /** Writes a short text into the data of a replica, through its writer if it has one. */
  async write(replica: ReplicaKey, text: string): Promise<void> {
    writeFileSync(join(this.#root, 'text'), text.padEnd(TEXT_BYTES));
    await this.run(replica, `write -s /spec/text ${String(TEXT_AT)} ${String(TEXT_BYTES)}`);
  }

  async read(replica: ReplicaKey): Promise<string> {
    const dump = await this.run(replica, `read -v ${String(TEXT_AT)} ${String(TEXT_BYTES)}`);
    const lines = Array.from(dump.matchAll(/[\da-f]{8}: {2}((?:[\da-f]{2} ){16})/g), ([, hex]) => hex);
    return Buffer.from(lines.join('').replaceAll(' ', ''), 'hex').toString().trim();
  }

  /** Like `ImageWriter.run`. */
  async run(replica: ReplicaKey, command: string): Promise<string> {
    const present = this.#writers.get(this.specOf(replica));
    if (present) return present.run(command);
    await using writer = this.#open(replica);
    return await writer.run(command);
  }

  /** Resolves when the writer has the lock. */
  async use(replica: ReplicaKey): Promise<ImageWriter> {
    const writer = this.#open(replica);
    await writer.run('read 0 512');
    return writer;
  }

  #open(replica: ReplicaKey): ImageWriter {
    const spec = this.specOf(replica);
    const image = `rbd:${spec}:id=store:conf=/spec/ceph.conf`;
    const command = `${LOCK} OPENEBS_VOLUME=${replica.volumeId} qemu-io -f raw -t none ${image}`;
    const qemu = this.#spawn(this.#root, command);
    const ended = once(qemu, 'close').finally(() => this.#writers.delete(spec));
    let output = '';
    for (const stream of [qemu.stdout, qemu.stderr]) stream.on('data', (chunk) => (output += String(chunk)));
    qemu.stdin.on('error', () => undefined);
    const writer: ImageWriter = {
      async run(line) {
        output = '';
        qemu.stdin.write(`${line}\n`);
        const isOver = () => /ops\/sec|failed/.test(output) || qemu.exitCode !== null;
        await waitFor(`qemu-io has answered "${line}"`, isOver, { everyMs: 10 });
        if (!output.includes('ops/sec')) throw new Error(`qemu-io: ${output}`);
        return output;
      },
      async kill() {
        qemu.kill('SIGKILL');
        await ended;
      },
      async [Symbol.asyncDispose]() {
        qemu.stdin.end('quit\n');
        await ended;
      },
    };
    this.#writers.set(spec, writer);
    return writer;
  }

  async #start(): Promise<void> {
    const server = (this.#server = await startCeph());
    await server.addRbdPool(PLACES.other.rbdPool);
    await server.rbd('namespace', 'create', `${PLACES.other.rbdPool}/${PLACES.other.namespace}`);
    const osd = `profile rbd pool=${RBD_POOL}, profile rbd pool=second namespace=inner`;
    const { user, secret: key } = await server.addUser('store', { mon: 'profile rbd', osd });
    const common = { fsid: server.fsid, monitors: [server.monitors], user, key };
    this.#pools = CEPH_POOLS.map((name) => ({ name, ...common, ...PLACES[name] }));
    const { secret } = await server.addUser('owner', { mon: 'allow *' });
    this.#administrator = { ...this.#poolOf('ceph'), user: 'owner', key: secret };
    writeFileSync(join(this.#root, 'ceph.conf'), cephConfig(this.#poolOf('ceph')));
    this.#client = await startLocalCeph(server.network, () => this.#pools);
  }

  #poolOf(name: string): CephPool {
    return this.#pools.find((pool) => pool.name === name)!;
  }

  /** A job gets namespaces in place of a container. */
  #jobOptions(): JobOptions {
    const jobs = join(this.#root, 'jobs');
    const running = new Map<string, Promise<unknown>>();
    mkdirSync(jobs);
    return {
      cluster: 'test',
      paths: { jobs, view: (path) => path },
      engine: {
        startJob: (_ctx, { name }) => {
          const job = this.#spawn(join(jobs, name), "perl -I/usr/local/lib/openebs -MJob -e 'Job->new->run'");
          job.stderr.pipe(process.stderr);
          running.set(name, once(job, 'exit'));
          return Promise.resolve();
        },
        removeContainer: async (_ctx, name) => {
          await running.get(name);
        },
      },
    };
  }

  /** Runs a command in the files of the client image, with this directory as /spec. */
  #spawn(directory: string, command: string): ChildProcessWithoutNullStreams {
    const script = `
      mount -t tmpfs root /mnt; cd /mnt; mkdir dev etc old proc secrets spec sys tmp usr
      cp -a ${cephClientTree}/bin ${cephClientTree}/lib* .
      mount --bind ${cephClientTree}/usr usr; mount --bind ${cephClientTree}/etc etc
      mount -t proc proc proc; cp -a /dev/fuse /dev/null /dev/urandom dev; mount --bind /sys sys; mount --bind ${directory} spec
      pivot_root . old; umount --lazy /old
      exec env -i PATH=/usr/bin:/usr/sbin ${command}`;
    const unshare = ['unshare', '--fork', '--kill-child', '--mount', '--pid', 'sh', '-ec', script];
    return spawn('setpriv', ['--pdeathsig', 'KILL', 'nsenter', `--net=${this.#server.network}`, ...unshare]);
  }
}
