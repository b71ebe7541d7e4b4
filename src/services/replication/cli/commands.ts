import {
  type Command,
  extend,
  flag,
  optional,
  repeated,
  withDefault,
  withOptions,
  withoutOptions,
} from '../../../cli/command-line/declaration.js';
import { port, text, wholeNumber } from '../../../cli/command-line/values.js';
import { hostCommands } from '../../../cli/commands/hosts.js';
import { membershipCommands } from '../../../cli/commands/membership.js';
import { poolCommands as ofCore } from '../../../cli/commands/pools.js';
import { hostName, planOptions } from '../../../cli/commands/shared.js';
import { nodeDrain } from '../../moves/cli/front.js';
import { leaveWithMoves } from '../../projects/cli/front.js';
import { changedPoolJson, repairJson, replicatedPoolJson } from './json.js';
import { byOption, foreign } from '../../../cli/json/shape.js';
import { changedMembershipJson } from '../../../cli/json/cluster.js';
import { removedJson } from '../../../cli/json/common.js';

const poolName = text('NAME', async (admin) => {
  const { name } = await admin.get('/v1/replicated-pool/name');
  return name === null ? [] : [name];
});

export const poolCommands: readonly Command[] = [
  withOptions({
    name: 'pool add',
    summary: 'Give the replicated pool another host, or a host a new copy',
    examples: ['pool add safe web4'],
    details:
      'The host gives as much space as the others, unless you name a size or a device. For a host whose disk is lost, the\n' +
      'command replaces the copy. Writers go on while the data is copied.',
    arguments: [{ type: poolName }, { type: hostName }],
    options: {
      size: optional(text('SIZE'), 'Keep the copy in a file of this size'),
      device: optional(text('DEVICE'), 'Keep the copy on this empty disk or partition of that host'),
      force: flag(
        "Give up the host's present copy although it shows no fault, or only one other is complete",
        'f',
      ),
      ...planOptions,
    },
    json: changedPoolJson,
    load: async () => (await import('./pools.js')).addHost,
  }),
  withOptions({
    name: 'pool repair',
    summary: 'Repair the replicated pool after a bad day',
    examples: ['pool repair safe --dry-run'],
    details:
      'Shows what it has found, and repairs it: new addresses, removed hosts, broken monitors, damaged blocks, and records\n' +
      'that the cluster has lost. It asks before it continues with the last of three hosts.',
    arguments: [{ type: poolName }],
    options: planOptions,
    json: repairJson,
    load: async () => (await import('./pools.js')).repairPool,
  }),
  withOptions({
    name: 'pool upgrade',
    summary: 'Upgrade the Ceph of the replicated pool',
    examples: ['pool upgrade safe'],
    details:
      'Upgrade the plugin on all hosts first: that leaves the pool on its version of Ceph. This command restarts one host after\n' +
      'the other, while writers go on. There is no way back, so make backups first.',
    arguments: [{ type: poolName }],
    options: planOptions,
    json: changedPoolJson,
    load: async () => (await import('./pools.js')).upgradePool,
  }),
];

export const cephCommand: Command = withoutOptions({
  name: 'ceph',
  summary: "Run Ceph's own tool on the replicated pool (for experts)",
  examples: ['ceph osd tree'],
  details:
    'For example: docker openebs ceph osd tree. If the first word is rbd or rados, it runs that tool. It has all rights, and\n' +
    'can destroy the pool. It sees no file of this host, and prints its output when it has ended.',
  arguments: [{ type: text('WORD'), isRepeated: true }],
  passesOptionsOn: true,
  json: foreign,
  load: async () => (await import('./pools.js')).runCeph,
});

export const replacements: readonly Command[] = [
  extend(ofCore, 'pool create', {
    summary: 'Create a replicated pool or one on this host, or add a Ceph pool',
    details:
      'With --replicas 3, the data survives the loss of any host: each host gives --size or --device, and the plugin runs a\n' +
      'Ceph on them. Run it once, on any host. Without that option, the pool is on this host, or in your own Ceph.',
    examples: [
      'pool create safe --replicas 3 --size 100G   # three copies, on three hosts',
      'pool create fast --device /dev/sdb   # instant snapshots on this host',
    ],
    options: {
      replicas: optional(wholeNumber(1), 'Keep this many copies on different hosts; it must be 3'),
      host: repeated(hostName, 'With --replicas: use only these hosts, instead of all that are not drained'),
      port: withDefault(port, 'With --replicas: use 16 TCP ports from this one on', '23794'),
      quick: flag('With --replicas: do not write the files first. Commits then need twice the flushes'),
      unencrypted: flag('With --replicas: do not encrypt the traffic between the hosts'),
    },
    json: (other) => byOption('replicas', replicatedPoolJson, other),
    wrap: async (run) => (await import('./pools.js')).orCreateReplicated(run),
  }),
  extend(ofCore, 'pool resize', {
    summary: 'Make the replicated pool or a pool of this host larger',
    details:
      'For the replicated pool, SIZE is what each host gives. Its hosts grow one after the other, while writers go on.',
    json: () => replicatedPoolJson,
    wrap: async (run) => (await import('./pools.js')).orResizeReplicated(run),
  }),
  extend(ofCore, 'pool rm', {
    summary: 'Remove empty pools',
    details:
      'For the replicated pool, it deletes the copies on all hosts. With --force, it also deletes the data that they still have.',
    options: {
      oldCopy: flag("Only delete this host's copy of a replicated pool that no longer uses it"),
      yes: planOptions.yes,
    },
    json: () => removedJson,
    wrap: async (run) => (await import('./pools.js')).orRemoveReplicated(run),
  }),
  extend([nodeDrain], 'host drain', {
    details:
      'For a host of the replicated pool, it says whether the host may be rebooted now. Its copy stays.',
    wrap: async (run) => (await import('./hosts.js')).withRebootAdvice(run),
  }),
  leaveWithMoves([
    extend(membershipCommands, 'cluster leave', {
      details: 'A host of the replicated pool moves its copy to the others, which needs three of them.',
      json: () => changedMembershipJson,
      wrap: async (run) => (await import('./hosts.js')).afterLeavingPool(run),
    }),
  ]),
  extend(hostCommands, 'host rm', {
    details: 'It also takes the host out of the replicated pool, unless that still needs its copy.',
    wrap: async (run) => (await import('./hosts.js')).withRemovalFromPool(run),
  }),
];
