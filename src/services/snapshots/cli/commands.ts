import { type Command, flag, withOptions } from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';
import { pretty, volumeName } from '../../../cli/commands/shared.js';

const volume = text('VOLUME', volumeName.suggest);

const snapshotReference = text('VOLUME@NAME', async (admin) => {
  const { volumes } = await admin.get('/v1/volumes');
  const lists = volumes
    .filter(({ status }) => status.snapshots !== undefined)
    .map(({ name }) => admin.get('/v1/snapshots', { volume: name }));
  return (await Promise.all(lists)).flatMap(({ snapshots }) =>
    snapshots.map((one) => `${one.volume}@${one.name}`),
  );
});

export const snapshotCommands: readonly Command[] = [
  withOptions({
    name: 'snapshot create',
    summary: 'Take a snapshot of a volume',
    details:
      'Works on any host, also while containers use the volume: their writes wait meanwhile. In a pool that shares blocks (XFS,\n' +
      'btrfs) that takes a moment. In other pools the snapshot is a copy, and the command asks first if writers would wait for\n' +
      'more than 5 s. NAME is the time in UTC by default.',
    arguments: [{ type: volume }, { type: text('NAME'), isOptional: true }],
    options: { yes: flag('Do not ask, however long writers will wait', 'y') },
    load: async () => (await import('./snapshots.js')).createSnapshot,
  }),
  withOptions({
    name: 'snapshot ls',
    summary: 'List snapshots',
    details:
      'Lists the snapshots of one volume, or of all, the oldest first. SIZE is the size that the volume had. ON DISK is the space\n' +
      'of a copy; "shared" means that the snapshot takes space only as the volume changes.',
    arguments: [{ type: volume, isOptional: true }],
    options: { quiet: flag('Only display VOLUME@NAME', 'q') },
    isReadOnly: true,
    load: async () => (await import('./snapshots.js')).listSnapshots,
  }),
  withOptions({
    name: 'snapshot inspect',
    summary: 'Display detailed information on one or more snapshots',
    arguments: [{ type: snapshotReference, isRepeated: true }],
    options: { pretty },
    isReadOnly: true,
    load: async () => (await import('./snapshots.js')).inspectSnapshots,
  }),
  withOptions({
    name: 'snapshot rollback',
    summary: 'Return a volume to a snapshot',
    details:
      'Works on any host. The data that it replaces is kept as a new snapshot, so you can undo the rollback. The volume keeps its\n' +
      'size and all of its snapshots. While containers use the volume, the command names them and changes nothing.',
    arguments: [{ type: snapshotReference }],
    options: { restart: flag('Stop the containers that use the volume, and start them again afterwards') },
    load: async () => (await import('./snapshots.js')).rollBack,
  }),
  withOptions({
    name: 'snapshot rm',
    alias: 'snapshot remove',
    summary: 'Delete snapshots',
    details:
      'Deletes them for good: snapshots do not go to the trash. The volume and its other snapshots do not change.',
    arguments: [{ type: snapshotReference, isRepeated: true }],
    options: {
      force: flag('Also delete a part of a project snapshot, which can then no longer be rolled back'),
    },
    load: async () => (await import('./snapshots.js')).removeSnapshots,
  }),
];
