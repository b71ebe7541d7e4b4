/** Declares the commands that set up the plugin and this program. */
import { type Command, flag, optional, withOptions, withoutOptions } from '../command-line/declaration.js';
import { oneOf, text } from '../command-line/values.js';
import { explanationJson, installedJson, settingsJson, versionsJson } from '../json/maintenance.js';
import { none } from '../json/shape.js';

export const setupCommands: readonly Command[] = [
  withoutOptions({
    name: 'set',
    summary: 'Change settings of the plugin on this host',
    examples: ['set CLUSTER_API=on DEFAULT_SIZE=50G'],
    details:
      'Restarts the plugin; containers keep their volumes. If it does not start with the new settings, the command restores the\n' +
      'previous ones. NAME= restores the default. To see all settings: docker plugin inspect openebs',
    arguments: [{ type: text('NAME=VALUE'), isRepeated: true }],
    json: settingsJson,
    load: async () => (await import('../install/settings.js')).setSettings,
  }),
  withOptions({
    name: 'install',
    summary: 'Install or upgrade the plugin from an unpacked release archive',
    examples: ['install ./plugin DATA_DIR=/mnt/disk/openebs'],
    details:
      'install.sh in the archive runs this command. FOLDER is the folder "plugin" of the archive, NAME=VALUE changes a\n' +
      'setting of the plugin. During an upgrade containers keep their volumes, and the plugin keeps its other settings. If the\n' +
      'new plugin does not start, the command restores the previous one.',
    arguments: [{ type: text('FOLDER') }, { type: text('NAME=VALUE'), isOptional: true, isRepeated: true }],
    options: {
      cephClient: optional(
        text('FILE'),
        'Install this Ceph client (default: the one beside the unpacked archive)',
      ),
      skipChecks: flag('Install even if a check of "doctor" fails'),
    },
    json: installedJson,
    load: async () => (await import('../install/install.js')).installPlugin,
  }),
  withoutOptions({
    name: 'explain',
    summary: 'Show the steps of a repair that a message names',
    examples: ['explain move-the-data-directory'],
    details: 'Without TOPIC, lists the topics. Works without the plugin.',
    arguments: [{ type: text('TOPIC'), isOptional: true }],
    isReadOnly: true,
    json: explanationJson,
    load: async () => (await import('../explain.js')).explain,
  }),
  withoutOptions({
    name: 'version',
    summary: 'Show the versions of this command and of the plugin',
    examples: ['version'],
    isReadOnly: true,
    json: versionsJson,
    load: async () => (await import('../version.js')).showVersion,
  }),
  withoutOptions({
    name: 'completion',
    summary: 'Generate the completion script for a shell',
    examples: ['completion bash'],
    details: 'In ~/.bashrc:  source <(docker openebs completion bash)',
    arguments: [{ type: oneOf(['bash', 'zsh']) }],
    isReadOnly: true,
    json: none,
    load: async () => (await import('../command-line/completion-scripts.js')).printScript,
  }),
];
