import { type Command, flag, optional, withOptions } from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';
import { ABOUT_POINT, listOptions, point, pretty, volumeName } from '../../../cli/commands/shared.js';
import { rollbackJson, snapshotJson, snapshotRowJson } from './json.js';
import { lines, list } from '../../../cli/json/shape.js';
import { removedJson } from '../../../cli/json/common.js';

export const volume = text('VOLUME', volumeName.suggest);

export const snapshotReference = text('VOLUME@NAME', async (admin) => {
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
    commonRank: 6,
    examples: ['snapshot create db'],
    details:
      'Works on any host, also while containers use the volume: their writes wait meanwhile. In a pool that shares blocks (XFS,\n' +
      'btrfs) that takes a moment. In other pools the snapshot is a copy, and the command asks first if writers would wait for\n' +
      'more than 5 s. NAME is the time in UTC by default.',
    arguments: [{ type: volume }, { type: text('NAME'), isOptional: true }],
    options: { yes: flag('Do not ask, however long writers will wait', 'y') },
    json: snapshotJson,
    load: async () => (await import('./snapshots.js')).createSnapshot,
  }),
  withOptions({
    name: 'snapshot ls',
    summary: 'List snapshots',
    commonRank: 7,
    examples: ['snapshot ls db'],
    details:
      'Lists the snapshots of one volume, or of all, the oldest first. SIZE is the size that the volume had. ON DISK is the space\n' +
      'of a copy; "shared" means that the snapshot takes space only as the volume changes.',
    arguments: [{ type: volume, isOptional: true }],
    options: { why: flag('Show why each snapshot is kept'), ...listOptions('VOLUME@NAME') },
    isReadOnly: true,
    json: lines(snapshotRowJson),
    load: async () => (await import('./snapshots.js')).listSnapshots,
  }),
  withOptions({
    name: 'snapshot inspect',
    summary: 'Display detailed information on one or more snapshots',
    examples: ['snapshot inspect db@before-update --pretty'],
    arguments: [{ type: snapshotReference, isRepeated: true }],
    options: { pretty },
    isReadOnly: true,
    json: list(snapshotJson),
    load: async () => (await import('./snapshots.js')).inspectSnapshots,
  }),
  withOptions({
    name: 'snapshot rollback',
    summary: 'Return a volume to a snapshot',
    commonRank: 8,
    examples: ['snapshot rollback db --at 3h --restart'],
    details:
      'Shows its plan, and asks. What it replaces is kept as a new snapshot, so you can undo the rollback. Works on any host.\n' +
      'A volume keeps its size and its snapshots. While containers use a volume, the command names them and changes nothing.\n' +
      ABOUT_POINT,
    arguments: [{ type: volume }],
    options: {
      at: optional(point, 'Take this snapshot (default: the newest one that no rollback has made)'),
      restart: flag('Stop the containers that use a volume, and start them again afterwards'),
      dryRun: flag('Only show the plan'),
      yes: flag('Do not ask', 'y'),
    },
    json: rollbackJson,
    load: async () => (await import('./snapshots.js')).rollBack,
  }),
  withOptions({
    name: 'snapshot rm',
    summary: 'Delete snapshots',
    examples: ['snapshot rm db@before-update'],
    details:
      'Deletes them for good: snapshots do not go to the trash. The volume and its other snapshots do not change.',
    arguments: [{ type: snapshotReference, isRepeated: true }],
    options: {
      force: flag('Also delete a part of a project snapshot, which can then no longer be rolled back', 'f'),
    },
    json: removedJson,
    load: async () => (await import('./snapshots.js')).removeSnapshots,
  }),
];
