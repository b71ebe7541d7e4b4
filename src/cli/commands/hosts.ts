/** Declares the commands for the hosts of a cluster. */
import { type Command, flag, withOptions, withoutOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { hostName, listOptions, pretty } from './shared.js';
import { contextsJson, hostJson, hostRowJson, hostSettingsJson, removedHostJson } from '../json/cluster.js';
import { lines, list } from '../json/shape.js';

export const undoDrain = flag('Allow new volumes and etcd members again');

export const hostCommands: readonly Command[] = [
  withOptions({
    name: 'host ls',
    summary: 'List the hosts of the cluster',
    examples: ['host ls'],
    options: listOptions('IDs'),
    isReadOnly: true,
    json: lines(hostRowJson),
    load: async () => (await import('../nodes.js')).listNodes,
  }),
  withOptions({
    name: 'host inspect',
    summary: 'Display detailed information on one or more hosts',
    examples: ['host inspect web2 --pretty'],
    arguments: [{ type: hostName, isRepeated: true }],
    options: { pretty },
    isReadOnly: true,
    json: list(hostJson),
    load: async () => (await import('../nodes.js')).inspectNodes,
  }),
  withoutOptions({
    name: 'host label',
    summary: 'Add or remove labels of a host',
    examples: ['host label web2 disk=ssd'],
    details: 'KEY=VALUE adds or changes a label, KEY- removes it.',
    arguments: [{ type: hostName }, { type: text('KEY=VALUE'), isRepeated: true }],
    json: hostSettingsJson,
    load: async () => (await import('../node-settings.js')).labelNode,
  }),
  withOptions({
    name: 'host drain',
    summary: 'Stop placing volumes and etcd members on a host',
    examples: ['host drain web2'],
    details: 'Existing volumes and containers stay on the host.',
    arguments: [{ type: hostName }],
    options: { undo: undoDrain },
    json: hostSettingsJson,
    load: async () => (await import('../node-settings.js')).drainNode,
  }),
  withOptions({
    name: 'host rm',
    aliases: ['cluster remove-node'],
    summary: 'Remove a lost host from the cluster',
    examples: ['host rm web2'],
    details:
      'The command fails if the host is alive: run "cluster leave" there instead. It also fails, and lists the volumes, if\n' +
      'volumes would lose their data.',
    arguments: [{ type: hostName }],
    options: { force: flag('Remove the host even if volumes lose their data', 'f') },
    json: removedHostJson,
    load: async () => (await import('../node-settings.js')).removeNode,
  }),
  withoutOptions({
    name: 'context update',
    summary: 'Make a Docker context for each host of the cluster, and one for all hosts',
    examples: ['context update'],
    details:
      'Then "docker --context web2 ps" shows the containers of host web2, and "docker --context openebs ps" those of all hosts.\n' +
      'From then on, the plugin updates them when a host joins or leaves. Needs the setting CLUSTER_API=on.',
    json: contextsJson,
    load: async () => (await import('../contexts.js')).updateContexts,
  }),
];
