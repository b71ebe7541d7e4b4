/** Declares the commands for volumes. */
import {
  type Command,
  flag,
  optional,
  repeated,
  withOptions,
  withoutOptions,
} from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { ABOUT_POINT, ignoreMissing, listOptions, point, pretty, volumeName } from './shared.js';
import { operationJson, removedJson } from '../json/common.js';
import {
  adoptedVolumeJson,
  forgottenVolumesJson,
  restoredVolumeJson,
  updatedVolumeJson,
  volumeListOf,
  volumeWith,
} from '../json/volumes.js';
import { list, type ObjectShape } from '../json/shape.js';
import type { VolumeMessage } from '../../admin/messages.js';
import type { CliExtension } from '../extension.js';

export const deletedVolumeName = text('NAME', async (admin) => {
  const { volumes } = await admin.get('/v1/trash');
  return [...new Set(volumes.map(({ name }) => name))];
});

function readingCommands(volume: ObjectShape<VolumeMessage>): readonly Command[] {
  return [
    withOptions({
      name: 'volume ls',
      summary: 'List volumes',
      commonRank: 12,
      examples: ['volume ls', 'volume ls --filter state=full', 'volume ls --deleted'],
      details:
        'STATE is ready, full, unhealthy (PROBLEM says why), unavailable (the host with the data is down), lost (that host was\n' +
        'removed), unknown (this host cannot reach etcd), creating, removing or unreadable. USED is the space that its files use.\n' +
        'Beside the columns, the filters are host=HOST (stores the data), attached=HOST, pool=POOL and unhealthy=true|false.',
      options: {
        ...listOptions('names; with --deleted, IDs'),
        deleted: flag('List the removed volumes that can be restored'),
      },
      isReadOnly: true,
      json: volumeListOf(volume),
      load: async () => (await import('../volumes.js')).listVolumes,
    }),
    withOptions({
      name: 'volume inspect',
      summary: 'Display detailed information on one or more volumes',
      examples: ['volume inspect db --pretty'],
      arguments: [{ type: volumeName, isRepeated: true }],
      options: { pretty },
      isReadOnly: true,
      json: list(volume),
      load: async () => (await import('../volumes.js')).inspectVolumes,
    }),
  ];
}

/** A service adds `--replace` to this. */
export const restoreDeclaration = {
  name: 'volume restore',
  summary: 'Restore a removed volume from the trash',
  examples: ['volume restore db', 'volume restore db --at 2d --as db-old'],
  details: `NAME is from "volume ls --deleted". Of several with one name, it takes the one that was removed last.\n${ABOUT_POINT}`,
  options: {
    at: optional(point, 'Take the one with this ID, or the last one removed up to this time'),
    as: optional(text('NAME'), 'Give it another name'),
  },
} as const;

const commonCommands: readonly Command[] = [
  withOptions({
    name: 'volume rm',
    summary: 'Remove volumes, or delete them for good',
    examples: ['volume rm db'],
    details:
      'Like "docker volume rm", it keeps the data in the trash for TRASH_KEEP. With --now, NAME can also be the ID of a\n' +
      'volume in the trash, from "volume ls --deleted". A name never deletes a volume that is already in the trash.',
    arguments: [{ type: volumeName, isRepeated: true }],
    options: { now: flag('Delete the data at once: nobody can restore it'), force: ignoreMissing },
    json: removedJson,
    load: async () => (await import('../trash.js')).removeVolumes,
  }),
  withOptions({
    ...restoreDeclaration,
    arguments: [{ type: deletedVolumeName }],
    json: restoredVolumeJson,
    load: async () => (await import('../trash.js')).restoreVolume,
  }),
  withoutOptions({
    name: 'volume resize',
    summary: 'Make a volume larger',
    examples: ['volume resize db 40G'],
    details:
      'SIZE is the new size, such as 40G. Works on any host, also while containers use the volume. On a host without the\n' +
      'capability CAP_SYS_RESOURCE, an ext4 in use grows at its next mount. A volume cannot shrink.',
    arguments: [{ type: volumeName }, { type: text('SIZE') }],
    json: operationJson,
    load: async () => (await import('../resize.js')).resizeVolume,
  }),
];

const forgetCommand: Command = withoutOptions({
  name: 'volume forget',
  summary: 'Remove volumes whose data is lost',
  examples: ['volume forget db'],
  details:
    'Use it if the host that stores a volume runs, but the data is lost, for example after the host was reinstalled. Deletes\n' +
    'no data: if the disk comes back, "docker openebs status" shows where the data is.',
  arguments: [{ type: volumeName, isRepeated: true }],
  json: forgottenVolumesJson,
  load: async () => (await import('../volumes.js')).forgetVolumes,
});

const adoptCommand: Command = withOptions({
  name: 'volume adopt',
  summary: 'Make a volume of data that this host has found on its disk',
  examples: ['volume adopt v3f2a91c0x --as db-old'],
  details:
    'A host adopts the volumes on its disks by itself, unless one was removed, or its name is taken.\n' +
    '"docker openebs status" then shows the ID for this command.',
  arguments: [{ type: text('ID') }],
  options: { as: optional(text('NAME'), 'Give the volume this name') },
  json: adoptedVolumeJson,
  load: async () => (await import('../volumes.js')).adoptVolume,
});

export function volumeCommands(extensions: readonly CliExtension[]): readonly Command[] {
  const changeable = extensions.flatMap((extension) => extension.changeableOptions ?? []);
  const volume = volumeWith(extensions.flatMap((extension) => extension.volumeStatus ?? []));
  const updateCommand = withOptions({
    name: 'volume update',
    summary: 'Change options of a volume',
    examples: ['volume update db -o autogrow=100G'],
    details:
      `These options can change: ${['autogrow', ...changeable].join(', ')}. Works on any host, also while\n` +
      'containers use the volume. Leave the options in a Compose file as they are: Compose offers to recreate a volume whose\n' +
      'options were edited.',
    arguments: [{ type: volumeName }],
    options: { opt: repeated(text('KEY=VALUE'), 'Set an option, such as autogrow=100G', 'o') },
    json: updatedVolumeJson,
    load: async () => (await import('../volume-options.js')).updateVolume,
  });
  return [...readingCommands(volume), ...commonCommands, updateCommand, adoptCommand, forgetCommand];
}
