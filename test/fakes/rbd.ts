/**
 * Ceph's programs in memory, below the real code of a Ceph pool. The data of an image is one short text. As
 * in Ceph, a live writer does not protect its image: it carries out most changes for other clients.
 */
import type { Socket } from 'node:net';
import { duplexPair } from 'node:stream';
import { once } from 'node:events';
import type { Ctx } from '../../src/context.js';
import type { Job, Jobs } from '../../src/dataplane/jobs/jobs.js';
import { createCephPools } from '../../src/dataplane/pools/ceph/ceph-pool.js';
import {
  type Ceph,
  CEPH_ERRNO,
  CephError,
  type CephPool,
  imageSpec,
} from '../../src/dataplane/pools/ceph/client/ceph.js';
import { Ownership } from '../../src/dataplane/pools/ceph/client/ownership.js';
import { imageOf } from '../../src/dataplane/pools/ceph/names.js';
import type { Pool, ReplicaKey } from '../../src/dataplane/pools/pool.js';
import { createLog } from '../../src/log.js';

export const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

/** What any text takes in an image. */
export const OBJECT_BYTES = 4 * 2 ** 20;
const DEFAULT_BLOCKLIST_SECONDS = 3600;
const WRITER = { id: 'auto 1', locker: 'client.7', address: '10.0.0.7:0/1' };

const login = { fsid: 'f', monitors: ['10.0.0.1'], user: 'docker', key: 'a2V5', rbdPool: 'docker' };
export const CEPH_POOL: CephPool = { ...login, name: 'ceph', namespace: '' };
export const OTHER_POOL: CephPool = { ...login, name: 'other', namespace: 'second' };

interface Data {
  size: number;
  text: string;
  /** By default one object, if there is a text. */
  usedBytes?: number;
}

export interface ModelImage extends Data {
  features: string[];
  metadata: Record<string, string>;
  snapshots: (Data & { name: string; protected?: string })[];
  /** The owner of its lock. A dead one no longer watches the image. */
  writer: 'alive' | 'dead' | null;
  /** Another client watches it, as a reader does. */
  hasReader?: boolean;
}

/** The words of a command of `rbd`. */
interface Words {
  readonly spec: string;
  readonly snapshot: string;
  readonly rest: readonly string[];
  /** Returns the value of `--NAME=VALUE`; '' for `--NAME`. */
  readonly option: (name: string) => string | undefined;
}

/** How a job names its image to QEMU. */
interface Blockdev {
  readonly pool: string;
  readonly namespace: string;
  readonly image: string;
  readonly snapshot?: string;
  readonly 'read-only': boolean;
}

function fail(errno: keyof typeof CEPH_ERRNO): never {
  throw new CephError(CEPH_POOL, { code: CEPH_ERRNO[errno], stderr: errno });
}

const bytesOf = ({ text, usedBytes = OBJECT_BYTES }: Data) => (text === '' ? 0 : usedBytes);

export class ModelRbd {
  /** By POOL/IMAGE or POOL/NAMESPACE/IMAGE. */
  readonly images = new Map<string, ModelImage>();
  /** The IDs of the volumes that a host has attached. */
  readonly attached = new Set<string>();
  /** For how many seconds each writer was cut off. */
  readonly blocklist: number[] = [];
  /** The mark of the cluster that owns the pools. */
  owner = 'ours';
  sizeBytes = 2 ** 40;
  /** Ceph holds back writes. */
  isFull = false;
  isHidden = false;
  /** Runs before each command of `rbd`, and can throw or delay it. */
  before: (command: string, spec: string) => unknown = () => undefined;

  /** Returns a pool as a new process of the plugin has it. */
  start(name = 'ceph', node = 'one'): Pool {
    return createCephPools(ctx, {
      ceph: this.ceph,
      jobs: this.jobs,
      node,
      isAttached: (volumeId) => this.attached.has(volumeId),
      requireOwned: (caller, pool) =>
        new Ownership(this.ceph, pool).require(caller, { cluster: 'ours', incarnation: 0 }),
    }).of(name);
  }

  specOf({ pool, volumeId }: ReplicaKey): string {
    return imageSpec(this.ceph.find(pool)!, imageOf(volumeId));
  }

  imageOf(replica: ReplicaKey): ModelImage {
    return this.#image(this.specOf(replica));
  }

  readonly ceph: Ceph = {
    pools: () => [CEPH_POOL, OTHER_POOL],
    find: (name) => this.ceph.pools().find((one) => one.name === name),
    rbd: async (_ctx, _pool, args) => {
      const valueAfter = (name: string) => (args.includes(name) ? args[args.indexOf(name) + 1] : undefined);
      const plain = args.filter(
        (word, index) => !word.startsWith('--') && args[index - 1] !== '--image-feature',
      );
      const length = ['snap', 'lock', 'image-meta', 'feature'].includes(args[0]!) ? 2 : 1;
      const command = plain.slice(0, length).join(' ');
      const [target = '', ...rest] = plain.slice(length);
      const [spec = '', snapshot = ''] = target.split('@');
      const option = (name: string) => {
        const word = args.find((one) => one.split('=')[0] === `--${name}`);
        return word?.slice(name.length + 3);
      };
      await this.before(command, spec);
      if (command === 'ls') return JSON.stringify(this.#list(spec, valueAfter('--namespace')));
      return JSON.stringify(this.#commands[command]!({ spec, snapshot, rest, option }) ?? {});
    },
    ask: (_ctx, _pool, { prefix }) => {
      if (prefix !== 'df')
        return Promise.resolve([{ pool_name: 'docker', flags_names: this.isFull ? 'full' : '' }]);
      const stored = [...this.images.values()].reduce((sum, one) => sum + bytesOf(one), 0);
      const stats = { stored, max_avail: this.isFull ? 0 : this.sizeBytes - stored };
      return Promise.resolve({ stats: { total_bytes: 1 }, pools: [{ name: 'docker', stats }] });
    },
    run: (_ctx, _pool, command) => {
      const result = (stdout: string) =>
        Promise.resolve({ code: 0, stdout: Buffer.from(stdout, 'latin1'), stderr: '' });
      if (command[0] === 'rados') return result(command.includes('openebs.cluster') ? this.owner : '');
      if (command[0] === 'sh') return result(this.#image(command[4]!).text);
      this.#requireRoom();
      return result(`00000000:  ${'00 '.repeat(16)}\n`.repeat(256));
    },
  };

  readonly #commands: Readonly<Record<string, (words: Words) => unknown>> = {
    info: ({ spec }) => this.#image(spec),
    du: ({ spec }) => {
      const image = this.#image(spec);
      const states = [...image.snapshots, image];
      const changed = (one: Data, index: number) => (one.text === states[index - 1]?.text ? 0 : bytesOf(one));
      return {
        images: states.map((one, index) => ({ provisioned_size: one.size, used_size: changed(one, index) })),
      };
    },
    status: ({ spec }) => {
      const { hasReader, writer } = this.#image(spec);
      const clients = [...(hasReader ? [8] : []), ...(writer === 'alive' ? [7] : [])];
      return { watchers: clients.map((client) => ({ client, address: `10.0.0.${String(client)}:0/1` })) };
    },
    create: ({ spec, option }) => {
      this.#add(spec, { size: Number.parseInt(option('size')!), text: '' }, {});
    },
    clone: ({ spec, snapshot, rest }) => {
      this.#add(rest[0]!, this.#snapshot(spec, snapshot), { ...this.#image(spec).metadata });
    },
    resize: ({ spec, option }) => {
      const [image, size] = [this.#changeable(spec), Number.parseInt(option('size')!)];
      if (size < image.size && option('allow-shrink') === undefined) fail('EINVAL');
      image.size = size;
    },
    rename: ({ spec, rest }) => {
      const image = this.#changeable(spec);
      if (this.images.has(rest[0]!)) fail('EEXIST');
      this.images.delete(spec);
      this.images.set(rest[0]!, image);
    },
    rm: ({ spec }) => {
      const { snapshots, writer } = this.#image(spec);
      if (writer !== null) fail('EBUSY');
      if (snapshots.length > 0) fail('ENOTEMPTY');
      this.images.delete(spec);
    },
    'feature enable': ({ spec, rest }) => {
      const { features } = this.#image(spec);
      if (features.includes(rest[0]!)) fail('EINVAL');
      features.push(rest[0]!);
    },
    'lock ls': ({ spec }) => (this.#image(spec).writer === null ? [] : [WRITER]),
    'lock rm': ({ spec, rest, option }) => {
      if (rest.join() !== `${WRITER.id},${WRITER.locker}`) fail('ENOENT');
      this.#image(spec).writer = null;
      this.blocklist.push(Number(option('rbd-blocklist-expire-seconds') ?? DEFAULT_BLOCKLIST_SECONDS));
    },
    'image-meta list': ({ spec }) => this.#image(spec).metadata,
    'image-meta set': ({ spec, rest }) => {
      this.#changeable(spec).metadata[rest[0]!] = rest[1]!;
    },
    'image-meta remove': ({ spec, rest }) => {
      const { metadata } = this.#changeable(spec);
      if (!Object.hasOwn(metadata, rest[0]!)) fail('ENOENT');
      Reflect.deleteProperty(metadata, rest[0]!);
    },
    'snap ls': ({ spec }) => this.#image(spec).snapshots.map((one) => ({ protected: 'false', ...one })),
    'snap create': ({ spec, snapshot: name }) => {
      const { size, snapshots, text } = this.#changeable(spec);
      if (snapshots.some((one) => one.name === name)) fail('EEXIST');
      snapshots.push({ name, size, text });
    },
    'snap rename': ({ spec, snapshot, rest }) => {
      const name = rest[0]!.split('@')[1]!;
      if (this.#changeable(spec).snapshots.some((one) => one.name === name)) fail('EEXIST');
      this.#snapshot(spec, snapshot).name = name;
    },
    'snap rm': ({ spec, snapshot }) => {
      const { snapshots } = this.#image(spec).writer === null ? this.#image(spec) : this.#changeable(spec);
      snapshots.splice(snapshots.indexOf(this.#snapshot(spec, snapshot)), 1);
    },
    'snap purge': ({ spec }) => {
      this.#image(spec).snapshots = [];
    },
    'snap rollback': ({ spec, snapshot }) => {
      const { size, text } = this.#snapshot(spec, snapshot);
      if (this.#image(spec).writer !== null) fail('EROFS');
      Object.assign(this.#image(spec), { size, text });
    },
  };

  /** A sender writes the text of its image as one line. */
  readonly jobs: Jobs = {
    run: async (caller, job) => {
      const blockdev = JSON.parse(job.command.find((word) => word.startsWith('{'))!) as Blockdev;
      const spec = [blockdev.pool, blockdev.namespace, blockdev.image].filter(Boolean).join('/');
      if (job.command.includes('send')) {
        const { text } = blockdev.snapshot ? this.#snapshot(spec, blockdev.snapshot) : this.#image(spec);
        connect(job).write(`${text}\n`);
        return { code: 0, errors: [] };
      }
      const image = this.#image(spec);
      if (blockdev['read-only'] || image.writer !== null) return { code: 1, errors: ['cannot write'] };
      image.writer = 'alive';
      if (job.command.includes('receive')) await receive(image, connect(job));
      else {
        job.onLine?.('7');
        await once(caller.signal, 'abort');
      }
      image.writer = null;
      return { code: 0, errors: [] };
    },
  };

  #list(pool: string, namespace: string | undefined): string[] {
    if (this.isHidden) fail('ENOENT');
    const prefix = namespace === undefined ? `${pool}/` : `${pool}/${namespace}/`;
    const below = [...this.images.keys()].filter((spec) => spec.startsWith(prefix));
    const names = below.map((spec) => spec.slice(prefix.length));
    return names.filter((name) => !name.includes('/')).toSorted();
  }

  #add(spec: string, { size, text }: Data, metadata: ModelImage['metadata']): void {
    this.#requireRoom();
    if (this.images.has(spec)) fail('EEXIST');
    const features = ['layering', 'exclusive-lock'];
    this.images.set(spec, { size, text, features, metadata, snapshots: [], writer: null });
  }

  #image(spec: string): ModelImage {
    return (this.isHidden ? undefined : this.images.get(spec)) ?? fail('ENOENT');
  }

  #snapshot(spec: string, name: string): ModelImage['snapshots'][number] {
    return this.#image(spec).snapshots.find((one) => one.name === name) ?? fail('ENOENT');
  }

  #changeable(spec: string): ModelImage {
    this.#requireRoom();
    if (this.#image(spec).writer === 'dead')
      throw new Error('this would wait for the dead owner of the lock');
    return this.#image(spec);
  }

  #requireRoom(): void {
    if (this.isFull) throw new Error('this would wait until Ceph has space');
  }
}

/** Returns the job's own end of its connection. */
function connect(job: Job): NodeJS.ReadWriteStream {
  const [own, plugins] = duplexPair();
  // oxlint-disable-next-line typescript/no-unsafe-class-instance-assignment -- it is used only as a stream
  job.onSocket?.(plugins as Socket);
  return own;
}

async function receive(image: ModelImage, socket: NodeJS.ReadWriteStream): Promise<void> {
  const text = String((await once(socket, 'data'))[0]).slice(0, -1);
  socket.write(`received ${String(text === image.text ? 0 : OBJECT_BYTES)}\n`);
  image.text = text;
}

/** The objects of a pool, and `rados get`, `put` and `rm` for them. */
export function createRadosObjects(): { objects: Map<string, string>; run: Ceph['run'] } {
  const objects = new Map<string, string>();
  const run: Ceph['run'] = (_ctx, _pool, [, , , verb, name = ''], options) => {
    if (verb === 'put') objects.set(name, String(options?.input));
    if (verb === 'append') objects.set(name, `${objects.get(name) ?? ''}${String(options?.input)}`);
    const found = objects.get(name);
    if (verb === 'rm') objects.delete(name);
    const stderr = found === undefined ? `error getting docker/${name}: (2) No such file or directory` : '';
    return Promise.resolve({ code: found === undefined ? 1 : 0, stdout: Buffer.from(found ?? ''), stderr });
  };
  return { objects, run };
}
