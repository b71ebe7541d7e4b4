import {
  type Command,
  flag,
  optional,
  repeated,
  withOptions,
} from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';

import { projectName } from '../../projects/cli/commands.js';

const opt = repeated(text('KEY=VALUE'), 'Set an option of each new volume, such as size=50G', 'o');

export const volumeImport: Command = withOptions({
  name: 'volume import',
  summary: 'Turn a local volume, a directory or an RBD image into an openebs volume',
  examples: ['volume import db --recreate', 'volume import uploads --from /srv/uploads'],
  details:
    'Chooses a size, copies the files with their owners, links, attributes and holes, and compares them. A local volume keeps\n' +
    'its name, and its original stays as NAME-original until you remove it. Run it on the host that has the files.\n' +
    'An RBD image is neither copied nor formatted: it gets a new name, and its files move into its directory "data".',
  arguments: [{ type: text('NAME') }],
  options: {
    from: optional(text('DIRECTORY'), 'Copy this directory into a new volume'),
    rbdImage: optional(text('IMAGE'), 'Take over this image of a Ceph pool'),
    opt,
    recreate: flag('Stop the containers that have the volume, and create them again'),
  },
  load: async () => (await import('./imports.js')).importVolume,
});

const place = text('PLACE');

export const projectProtect: Command = withOptions({
  name: 'project protect',
  summary: 'Give a Compose project undo and backups',
  commonRank: 4,
  examples: [
    'project protect shop',
    'project protect shop --pool safe   # also survive the loss of its host',
  ],
  details:
    'Shows its plan, and asks. Turns data directories, local and anonymous volumes into openebs volumes, with a short stop and\n' +
    'no edit of your files. Media and what other programs use stay, and are backed up in place. Sets schedules for snapshots\n' +
    'and, once there is a repository, backups. Run it again after you have added a service: it does only what is new.\n' +
    'PLACE is a path, the name of a volume, or SERVICE:PATH_IN_CONTAINER.',
  arguments: [{ type: projectName }],
  options: {
    pool: optional(
      text('POOL'),
      'Put all its volumes into this pool. In a replicated pool or Ceph, also turn failover on',
    ),
    keep: repeated(place, 'Do not turn this place into a volume, but back it up'),
    convert: repeated(place, 'Turn this place into a volume, although it looks like media or settings'),
    exclude: repeated(place, 'Do not protect this place, and do not report it'),
    extraFile: flag('Convert directories although you must then give Compose one more --file'),
    opt: repeated(
      text('KEY=VALUE'),
      'Set a schedule, such as snapshots=daily:3 or backup=daily:7, or an option of new volumes',
      'o',
    ),
    dryRun: flag('Only show the plan'),
    yes: flag('Do not ask', 'y'),
  },
  load: async () => (await import('../../projects/cli/protection.js')).protectProject,
});

export const projectUnprotect: Command = withOptions({
  name: 'project unprotect',
  summary: 'Take a Compose project back to directories and local volumes',
  examples: ['project unprotect shop'],
  details:
    'Copies the present data back, deletes the override file, and ends the schedules. Its backups stay.',
  arguments: [{ type: projectName }],
  options: { yes: flag('Do not ask', 'y') },
  load: async () => (await import('../../projects/cli/protection.js')).unprotectProject,
});
