import { type Command, flag, withOptions } from '../../../cli/command-line/declaration.js';
import { text } from '../../../cli/command-line/values.js';
import { listOptions, planOptions, trustedNetwork } from '../../../cli/commands/shared.js';
import type { CliExtension } from '../../../cli/extension.js';
import { status } from '../status.js';
import { networkRowJson, newNetworkJson } from './json.js';
import { lines } from '../../../cli/json/shape.js';
import { removedJson } from '../../../cli/json/common.js';
import { eventNames } from '../event-names.js';

const networkName = text('NAME', async (admin) =>
  (await admin.get('/v1/networks')).networks.map(({ name }) => name),
);

const commands: readonly Command[] = [
  withOptions({
    name: 'network create',
    summary: 'Create a network of all hosts, in which containers find each other by name',
    examples: ['network create proxy'],
    details:
      "It is an attachable overlay of Docker's, which Compose files join as an external network. It uses the Swarm of the\n" +
      'hosts, or makes one. A bridge network with this name is converted with its containers. The command asks first.',
    arguments: [{ type: text('NAME') }],
    options: {
      internal: flag('Give its containers no way out through this network'),
      encrypted: flag('Let Docker encrypt its traffic between the hosts, with IPsec'),
      trustedNetwork,
      ...planOptions,
    },
    json: newNetworkJson,
    load: async () => (await import('./networks.js')).createNetwork,
  }),
  withOptions({
    name: 'network ls',
    summary: 'List the networks of all hosts',
    examples: ['network ls'],
    options: listOptions('names'),
    isReadOnly: true,
    json: lines(networkRowJson),
    load: async () => (await import('./networks.js')).listNetworks,
  }),
  withOptions({
    name: 'network rm',
    summary: 'Remove networks of all hosts',
    examples: ['network rm proxy'],
    details: 'With the last one, the hosts leave the Swarm that the plugin has made.',
    arguments: [{ type: networkName, isRepeated: true }],
    options: { force: flag('Do it although a host does not answer', 'f') },
    json: removedJson,
    load: async () => (await import('./networks.js')).removeNetworks,
  }),
];

export const cli: CliExtension = {
  commands,
  groups: { network: 'Connect containers of different hosts' },
  eventNames,
  status,
};
