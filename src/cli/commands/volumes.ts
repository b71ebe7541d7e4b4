/** Declares the commands for volumes. */
import { type Command, flag, repeated, withOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { pretty, volumeName } from './shared.js';

/** The commands `volume ...`. */
export const volumeCommands: readonly Command[] = [
  withOptions({
    name: 'volume ls',
    summary: 'List volumes',
    details:
      'STATE is ready, full, troubled (TROUBLE says why), unavailable (the host with the data is down), lost (that host was\n' +
      'removed), unknown (this host cannot reach etcd), creating, removing or unreadable. USED is the space that its files use.\n' +
      'Filters: name=TEXT (part of the name), state=STATE, node=NODE (stores the data),\n' +
      'attached=NODE, fs=FS, pool=POOL, troubled=true|false (has an error). Filters with the same key are alternatives;\n' +
      'filters with different keys must all match.',
    options: {
      filter: repeated(text('KEY=VALUE'), 'Only display volumes that match', 'f'),
      quiet: flag('Only display names', 'q'),
    },
    load: async () => (await import('../volumes.js')).listVolumes,
  }),
  withOptions({
    name: 'volume inspect',
    summary: 'Display detailed information on one or more volumes',
    arguments: [{ type: volumeName, isRepeated: true }],
    options: { pretty },
    load: async () => (await import('../volumes.js')).inspectVolumes,
  }),
  {
    name: 'volume forget',
    summary: 'Remove volumes whose data is lost',
    details:
      'Use it if the host that stores a volume runs, but the data is lost, for example after the host was reinstalled. Deletes\n' +
      'no data: if the disk comes back, "docker openebs status" shows where the data is.',
    arguments: [{ type: volumeName, isRepeated: true }],
    load: async () => (await import('../volumes.js')).forgetVolumes,
  },
];
