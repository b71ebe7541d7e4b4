import {
  type Command,
  flag,
  optional,
  repeated,
  withOptions,
} from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';
import { planOptions } from '../../../cli/commands/shared.js';
import { deletedVolumeName, restoreDeclaration } from '../../../cli/commands/volumes.js';
import { importedVolumeJson, restoreJson } from './json.js';

const opt = repeated(text('KEY=VALUE'), 'Set an option of each new volume, such as size=50G', 'o');

export const volumeImport: Command = withOptions({
  name: 'volume import',
  summary: 'Turn a local volume, a directory or an RBD image into an openebs volume',
  examples: ['volume import db --recreate', 'volume import uploads --from /srv/uploads'],
  details:
    'Chooses a size, copies the files with their owners, links, attributes and holes, and compares them. A local volume keeps\n' +
    'its name, and NAME-original shows its original until you delete that. Run it on the host that has the files.\n' +
    'An RBD image is neither copied nor formatted: it gets a new name, and its files move into its directory "data".',
  arguments: [{ type: text('NAME') }],
  options: {
    from: optional(text('DIRECTORY'), 'Copy this directory into a new volume'),
    rbdImage: optional(text('IMAGE'), 'Take over this image of a Ceph pool'),
    opt,
    recreate: flag('Stop the containers that have the volume, and create them again'),
    ...planOptions,
  },
  json: importedVolumeJson,
  load: async () => (await import('./imports.js')).importVolume,
});

export const volumeRestore: Command = withOptions({
  ...restoreDeclaration,
  examples: [...restoreDeclaration.examples, 'volume restore shop_db shop_files --replace'],
  details:
    `${restoreDeclaration.details}\n` +
    'With --replace, the volume that has the name now stays as NAME-replaced, and its containers are created again. Run it on\n' +
    'their host. It takes several names, and stops the containers once.',
  arguments: [{ type: deletedVolumeName, isRepeated: true }],
  options: {
    ...restoreDeclaration.options,
    replace: flag('Take the place of the volume that has its name now, also while containers use that'),
    ...planOptions,
  },
  json: restoreJson,
  load: async () => (await import('./replace.js')).restoreOrReplace,
});
