/** Declares the commands for the hosts of a cluster. */
import { type Command, flag, withOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { ABOUT_NODE, nodeName, pretty } from './shared.js';

export const undoDrain = flag('Allow new volumes and etcd members again');

export const nodeCommands: readonly Command[] = [
  withOptions({
    name: 'node ls',
    summary: 'List nodes in the cluster',
    options: { quiet: flag('Only display IDs', 'q') },
    isReadOnly: true,
    load: async () => (await import('../nodes.js')).listNodes,
  }),
  withOptions({
    name: 'node inspect',
    summary: 'Display detailed information on one or more nodes',
    details: ABOUT_NODE,
    arguments: [{ type: nodeName, isRepeated: true }],
    options: { pretty },
    isReadOnly: true,
    load: async () => (await import('../nodes.js')).inspectNodes,
  }),
  {
    name: 'node label',
    summary: 'Add or remove labels of a host',
    details: `KEY=VALUE adds or changes a label, KEY- removes it. ${ABOUT_NODE}`,
    arguments: [{ type: nodeName }, { type: text('KEY=VALUE'), isRepeated: true }],
    load: async () => (await import('../node-settings.js')).labelNode,
  },
  withOptions({
    name: 'node drain',
    summary: 'Stop placing volumes and etcd members on a host',
    details: `Existing volumes and containers stay on the host. ${ABOUT_NODE}`,
    arguments: [{ type: nodeName }],
    options: { undo: undoDrain },
    load: async () => (await import('../node-settings.js')).drainNode,
  }),
  {
    name: 'context update',
    summary: 'Make a Docker context for each host of the cluster, and one for all hosts',
    details:
      'Then "docker --context web2 ps" shows the containers of host web2, and "docker --context openebs ps" those of all hosts.\n' +
      'From then on, the plugin updates them when a host joins or leaves. Needs the setting CLUSTER_API=on.',
    load: async () => (await import('../contexts.js')).updateContexts,
  },
];
