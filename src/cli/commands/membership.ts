/** Declares the commands with which hosts form, join and leave a cluster. */
import { type Command, flag, optional, required, withOptions } from '../command-line/declaration.js';
import { always, duration, text, wholeNumber } from '../command-line/values.js';
import { ignoreMissing, listOptions, planOptions, timeout, trustedNetwork, voterCount } from './shared.js';
import {
  changedMembershipJson,
  membershipJson,
  newClusterJson,
  newTokenJson,
  tokenRowJson,
} from '../json/cluster.js';
import { lines } from '../json/shape.js';
import { removedJson } from '../json/common.js';

const hosts = optional(wholeNumber(1), 'Number of hosts that can join with the token, 1 to 100 (default 1)');

const clusterApi = flag(
  'Also set CLUSTER_API=on, for failover and networks: root on any such host is then root here',
);

const tokenId = text('ID', async (admin) => {
  const { tokens } = await admin.get('/v1/cluster/tokens');
  return tokens.map(({ id }) => id);
});

export const membershipCommands: readonly Command[] = [
  withOptions({
    name: 'cluster init',
    summary: 'Initialize a cluster on this host and print the command that other hosts join with',
    examples: ['cluster init --advertise 10.0.0.1 --hosts 2'],
    details:
      'Volumes and containers keep running while the plugin restarts. Run the command again with the same address to get\n' +
      'another token; nothing else changes then.',
    options: {
      advertise: required(text('ADDR'), 'IP address at which other hosts reach this host'),
      voters: optional(
        voterCount,
        'Number of hosts that run a voting etcd member: 1, 3 (one can fail) or 5 (two can fail); default 3',
      ),
      hosts,
      clusterApi,
      trustedNetwork,
      timeout: timeout('2m'),
    },
    json: newClusterJson,
    load: async () => (await import('../cluster/init.js')).initCluster,
  }),
  withOptions({
    name: 'cluster join',
    summary: 'Join a cluster with a token from one of its hosts',
    examples: ['cluster join -   # then paste the token'],
    details:
      'The host brings its volumes, projects and repositories along, and its containers keep running.\n' +
      'Other users of the host can see the arguments of a running command. To hide the token from them,\n' +
      'use - as TOKEN: the command then reads the token from standard input.\n' +
      'By default the plugin joins through one of the hosts whose addresses are in the token.',
    arguments: [{ type: text('TOKEN') }],
    options: {
      advertise: optional(
        text('ADDR'),
        'IP address at which other hosts reach this host (default: the address that it uses to join)',
      ),
      discovery: optional(
        text('SPEC', always(['token', 'static:', 'dns:', 'multicast', 'swarm', 'unix:'])),
        'How to find the cluster: token (default), static:HOST[:PORT],..., dns:NAME, multicast, swarm, unix:PATH',
      ),
      clusterApi,
      trustedNetwork,
      timeout: timeout('2m'),
    },
    json: membershipJson,
    load: async () => (await import('../cluster/membership.js')).joinCluster,
  }),
  withOptions({
    name: 'cluster token create',
    summary: 'Create a join token and print the command that other hosts join with',
    examples: ['cluster token create --hosts 2'],
    options: {
      hosts,
      ttl: optional(duration, 'Time until the token expires, 1m to 7d (default 1h)'),
      quiet: flag('Only display the token', 'q'),
    },
    json: newTokenJson,
    load: async () => (await import('../cluster/tokens.js')).createToken,
  }),
  withOptions({
    name: 'cluster token ls',
    summary: 'List valid join tokens',
    examples: ['cluster token ls'],
    options: listOptions('IDs'),
    isReadOnly: true,
    json: lines(tokenRowJson),
    load: async () => (await import('../cluster/tokens.js')).listTokens,
  }),
  withOptions({
    name: 'cluster token rm',
    aliases: ['cluster token revoke'],
    summary: 'Revoke one or more join tokens',
    examples: ['cluster token rm 3f2a91c0'],
    details: 'Hosts that have already joined stay in the cluster.',
    arguments: [{ type: tokenId, isRepeated: true }],
    options: { force: ignoreMissing },
    json: removedJson,
    load: async () => (await import('../cluster/tokens.js')).revokeTokens,
  }),
  withOptions({
    name: 'cluster leave',
    summary: 'Leave the cluster; this host continues as a cluster of its own',
    examples: ['cluster leave'],
    details:
      'The command fails, and lists the volumes, if volumes remain stored or attached on this host. It also fails if the\n' +
      'cluster does not answer. With --keep-volumes or --force, this host takes the volumes that it stores along, and the\n' +
      'cluster loses them. It always keeps the repositories and notifications.',
    options: {
      keepVolumes: flag('Take the volumes that this host stores along'),
      force: flag('Leave even if other hosts use its volumes, or the cluster does not answer', 'f'),
      ...planOptions,
      timeout: timeout('2m'),
    },
    json: changedMembershipJson,
    load: async () => (await import('../cluster/membership.js')).leaveCluster,
  }),
];
