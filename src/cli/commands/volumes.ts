/** Declares the commands for volumes. */
import { type Command, flag, repeated, withOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { pretty, volumeName } from './shared.js';

const deletedVolumeName = text('NAME', async (admin) => {
  const { volumes } = await admin.get('/v1/trash');
  return [...new Set(volumes.map(({ name }) => name))];
});

const commonCommands: readonly Command[] = [
  withOptions({
    name: 'volume ls',
    summary: 'List volumes',
    details:
      'STATE is ready, full, unhealthy (PROBLEM says why), unavailable (the host with the data is down), lost (that host was\n' +
      'removed), unknown (this host cannot reach etcd), creating, removing or unreadable. USED is the space that its files use.\n' +
      'Filters: name=TEXT (part of the name), state=STATE, node=NODE (stores the data),\n' +
      'attached=NODE, fs=FS, pool=POOL, unhealthy=true|false (has an error). Filters with the same key are alternatives;\n' +
      'filters with different keys must all match.',
    options: {
      filter: repeated(text('KEY=VALUE'), 'Only display volumes that match', 'f'),
      quiet: flag('Only display names; with --deleted, IDs', 'q'),
      deleted: flag('List the removed volumes that can be restored'),
    },
    isReadOnly: true,
    load: async () => (await import('../volumes.js')).listVolumes,
  }),
  withOptions({
    name: 'volume inspect',
    summary: 'Display detailed information on one or more volumes',
    arguments: [{ type: volumeName, isRepeated: true }],
    options: { pretty },
    isReadOnly: true,
    load: async () => (await import('../volumes.js')).inspectVolumes,
  }),
  withOptions({
    name: 'volume rm',
    alias: 'volume remove',
    summary: 'Remove volumes, or delete them for good',
    details:
      'Like "docker volume rm", it keeps the data in the trash for TRASH_KEEP. With --now, NAME can also be the ID of a\n' +
      'volume in the trash, from "volume ls --deleted". A name never deletes a volume that is already in the trash.',
    arguments: [{ type: volumeName, isRepeated: true }],
    options: { now: flag('Delete the data at once: nobody can restore it') },
    load: async () => (await import('../trash.js')).removeVolumes,
  }),
  {
    name: 'volume restore',
    summary: 'Restore a removed volume from the trash',
    details:
      'NAME is a name or ID from "volume ls --deleted". Of several volumes with one name, the command restores the one that was\n' +
      'deleted last. Give it a NEW_NAME if another volume has its name now.',
    arguments: [{ type: deletedVolumeName }, { type: text('NEW_NAME'), isOptional: true }],
    load: async () => (await import('../trash.js')).restoreVolume,
  },
  {
    name: 'volume resize',
    summary: 'Make a volume larger',
    details:
      'SIZE is the new size, such as 40G. Works on any host, also while containers use the volume. On a host without the\n' +
      'capability CAP_SYS_RESOURCE, an ext4 in use grows at its next mount. A volume cannot shrink.',
    arguments: [{ type: volumeName }, { type: text('SIZE') }],
    load: async () => (await import('../resize.js')).resizeVolume,
  },
];

const forgetCommand: Command = {
  name: 'volume forget',
  summary: 'Remove volumes whose data is lost',
  details:
    'Use it if the host that stores a volume runs, but the data is lost, for example after the host was reinstalled. Deletes\n' +
    'no data: if the disk comes back, "docker openebs status" shows where the data is.',
  arguments: [{ type: volumeName, isRepeated: true }],
  load: async () => (await import('../volumes.js')).forgetVolumes,
};

/** @param changeable the options of services that can change */
export function volumeCommands(changeable: readonly string[]): readonly Command[] {
  const updateCommand = withOptions({
    name: 'volume update',
    summary: 'Change options of a volume',
    details:
      `These options can change: ${['autogrow', ...changeable].join(', ')}. Works on any host, also while\n` +
      'containers use the volume. Leave the options in a Compose file as they are: Compose offers to recreate a volume whose\n' +
      'options were edited.',
    arguments: [{ type: volumeName }],
    options: { opt: repeated(text('KEY=VALUE'), 'Set an option, such as autogrow=100G', 'o') },
    load: async () => (await import('../volume-options.js')).updateVolume,
  });
  return [...commonCommands, updateCommand, forgetCommand];
}
