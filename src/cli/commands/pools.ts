/** Declares the commands for pools. */
import type { PoolsMessage } from '../../admin/messages.js';
import { type Command, flag, optional, withOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';

const poolName = text('NAME', async (admin) => {
  const { pools } = await admin.get<PoolsMessage>('/v1/pools');
  return [...new Set(pools.map(({ name }) => name))];
});

/** The commands `pool ...`. */
export const poolCommands: readonly Command[] = [
  withOptions({
    name: 'pool ls',
    summary: 'List the pools of all hosts',
    details:
      'SNAPSHOTS is instant if the pool shares blocks, and otherwise copy. RESERVED is the space that volumes need to overwrite\n' +
      'data which they share with snapshots and clones. FREE does not include it.',
    options: { quiet: flag('Only display names', 'q') },
    load: async () => (await import('../pools.js')).listPools,
  }),
  withOptions({
    name: 'pool create',
    summary: 'Create a pool with instant snapshots on this host',
    details:
      'The plugin formats it with XFS, and mounts it at each start. Use it with: docker volume create -o pool=NAME',
    arguments: [{ type: text('NAME') }],
    options: {
      size: optional(
        text('SIZE'),
        'Create an image of this size, such as 100G, which takes its space at once',
      ),
      device: optional(text('DEVICE'), 'Use this empty disk or partition, such as /dev/sdb'),
    },
    load: async () => (await import('../pools.js')).createPool,
  }),
  {
    name: 'pool resize',
    summary: 'Make a pool of this host larger',
    details:
      'SIZE is the new size of an image. For a device, extend the device first, and give no size. Works while containers use\n' +
      'the volumes. A pool cannot shrink.',
    arguments: [{ type: poolName }, { type: text('SIZE'), isOptional: true }],
    load: async () => (await import('../pools.js')).resizePool,
  },
  {
    name: 'pool rm',
    alias: 'pool remove',
    summary: 'Remove empty pools of this host',
    details:
      'Deletes the image, or leaves the device empty. Refuses a pool that has volumes, also in its trash, or other files.',
    arguments: [{ type: poolName, isRepeated: true }],
    load: async () => (await import('../pools.js')).removePools,
  },
];
