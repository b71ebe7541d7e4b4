/** Declares the commands for the placement of volumes and containers. */
import { type Command, flag, optional, repeated, withOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { placementDefaultJson, placementJson } from '../json/volumes.js';

export const placementCommands: readonly Command[] = [
  withOptions({
    name: 'placement explain',
    summary: 'Show which host would store a new volume, or run a new container, and why',
    examples: ['placement explain -o size=50G -o strategy=spread'],
    details:
      'Takes the options of "docker volume create", or with --container some of "docker run", but creates nothing. The exit\n' +
      'code is 1 if no host is possible. For containers, it needs the setting CLUSTER_API=on.',
    arguments: [{ type: text('NAME'), isOptional: true }],
    options: {
      opt: repeated(text('KEY=VALUE'), 'Set an option of the volume, such as strategy=spread', 'o'),
      container: flag('Ask for a container, as "docker --context openebs run" would create it'),
      volume: repeated(text('NAME:PATH'), 'With --container: mount this volume or directory', 'v'),
      label: repeated(text('KEY=VALUE'), 'With --container: set a label, such as openebs.strategy=spread'),
      project: optional(text('PROJECT'), 'With --container: the Compose project of the container'),
    },
    json: placementJson,
    load: async () => (await import('../placement.js')).explainSchedule,
  }),
  withOptions({
    name: 'placement default',
    summary: 'Show or change where the cluster stores volumes that are created without a placement option',
    examples: ['placement default strategy=spread'],
    details:
      'The placement options are host, constraint, affinity and strategy, as for "docker volume create". Without OPTION=VALUE\n' +
      'the command shows the default. A host with the setting PLACEMENT has its own default.',
    arguments: [{ type: text('OPTION=VALUE'), isOptional: true, isRepeated: true }],
    options: { clear: flag('Reset the default: a host stores the volumes that are created on it') },
    isReadOnly: ({ names, options }) => names.length === 0 && !options.clear,
    json: placementDefaultJson,
    load: async () => (await import('../placement.js')).defaultPlacement,
  }),
];
