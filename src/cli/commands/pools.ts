/** Declares the commands for pools. */
import { type Command, flag, optional, withOptions, withoutOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { listOptions } from './shared.js';
import { poolRowJson } from '../json/volumes.js';
import { lines } from '../json/shape.js';
import { onlyNameJson, removedJson } from '../json/common.js';

const poolName = text('NAME', async (admin) => {
  const { pools } = await admin.get('/v1/pools');
  return [...new Set(pools.map(({ name }) => name))];
});

export const poolCommands: readonly Command[] = [
  withOptions({
    name: 'pool ls',
    summary: 'List the pools of all hosts, and the Ceph pools',
    examples: ['pool ls'],
    details:
      'SNAPSHOTS is instant if the pool shares blocks, and otherwise copy. RESERVED is the space that volumes need to overwrite\n' +
      'data which they share with snapshots and clones. FREE does not include it. SIZE and FREE of a growing image include what\n' +
      'it can still get from its disk.',
    options: listOptions('names'),
    isReadOnly: true,
    json: lines(poolRowJson),
    load: async () => (await import('../pools.js')).listPools,
  }),
  withOptions({
    name: 'pool create',
    summary: 'Create a pool on this host, or add a Ceph pool to the cluster',
    examples: ['pool create fast --device /dev/sdb'],
    details:
      'Without options, the pool is an image file that grows as far as its disk allows, and shrinks again. The plugin formats\n' +
      'an image or a device with XFS, which has instant snapshots, and mounts it at each start.\n' +
      'With --rbd-pool, it tries each right that it needs in Ceph, and all hosts get the key. With the key of an\n' +
      'administrator, it creates a limited user, and the hosts get only that. It finds the files of Proxmox and MicroCeph.\n' +
      'Repeat the command for a new key or new monitors. Use the pool with: docker volume create -o pool=NAME',
    arguments: [{ type: text('NAME') }],
    options: {
      size: optional(
        text('SIZE'),
        'Create an image of this size, such as 100G, which takes its space at once',
      ),
      directory: optional(
        text('DIRECTORY'),
        'Put the image into this directory, for example on another disk',
      ),
      device: optional(text('DEVICE'), 'Use this empty disk or partition, such as /dev/sdb'),
      rbdPool: optional(text('POOL'), 'Use this pool of Ceph'),
      namespace: optional(text('NAMESPACE'), 'Use only this namespace of the RBD pool'),
      cephConf: optional(text('FILE'), "Read Ceph's monitors from this ceph.conf"),
      keyring: optional(text('FILE'), "Read Ceph's key from this keyring"),
      user: optional(text('USER'), 'Log in to Ceph as this user, if there are keys for several'),
      default: flag('Make the Ceph pool the default of the cluster'),
      force: flag('Take the RBD pool although another cluster of this plugin has used it', 'f'),
    },
    json: onlyNameJson,
    load: async () => (await import('../pools.js')).createPool,
  }),
  withoutOptions({
    name: 'pool default',
    summary: 'Show or set the pool of new volumes for the cluster',
    examples: ['pool default safe'],
    details:
      'NAME is a Ceph pool, or "default" for the pool of each host. The option pool and the setting DEFAULT_POOL override it.',
    arguments: [{ type: poolName, isOptional: true }],
    isReadOnly: ({ names }) => names.length === 0,
    json: onlyNameJson,
    load: async () => (await import('../pools.js')).defaultPool,
  }),
  withoutOptions({
    name: 'pool resize',
    summary: 'Make a pool of this host larger',
    examples: ['pool resize fast 200G'],
    details:
      'SIZE is the new size of an image. For a device, extend the device first, and give no size. Works while containers use\n' +
      'the volumes. A pool cannot shrink.',
    arguments: [{ type: poolName }, { type: text('SIZE'), isOptional: true }],
    json: onlyNameJson,
    load: async () => (await import('../pools.js')).resizePool,
  }),
  withOptions({
    name: 'pool rm',
    summary: 'Remove empty pools of this host, or of Ceph',
    examples: ['pool rm fast'],
    details:
      'Deletes the image, or leaves the device empty. Refuses a pool that has volumes, also in its trash, or other files.\n' +
      'The RBD pool of a Ceph pool stays.',
    arguments: [{ type: poolName, isRepeated: true }],
    options: { force: flag('For a Ceph that is lost: forget its volumes, and delete no data', 'f') },
    json: removedJson,
    load: async () => (await import('../pools.js')).removePools,
  }),
];
