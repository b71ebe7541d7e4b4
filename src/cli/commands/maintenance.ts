/** Declares the commands that maintain the cluster as a whole. */
import { type Command, flag, withOptions, withoutOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { confirm, listOptions, planOptions, timeout, voterCount } from './shared.js';
import {
  changedMembershipJson,
  clusterDownJson,
  rotatedAuthorityJson,
  stateBackupJson,
  stateBackupRowJson,
  votersJson,
} from '../json/cluster.js';
import { lines } from '../json/shape.js';

const ASKS_FOR_ID = 'The command asks you to type the cluster ID.';

const stateBackupFile = text('FILE', async (admin) => {
  const { backups } = await admin.get('/v1/cluster/state-backups');
  return backups.map(({ file }) => file);
});

export const maintenanceCommands: readonly Command[] = [
  withoutOptions({
    name: 'cluster voters',
    summary: 'Set the number of hosts that run a voting etcd member: 1, 3 or 5',
    examples: ['cluster voters 5'],
    arguments: [{ type: voterCount }],
    json: votersJson,
    load: async () => (await import('../cluster/init.js')).setVoters,
  }),
  withOptions({
    name: 'cluster ca',
    summary: 'Show or rotate the certificate authority of the cluster',
    examples: ['cluster ca --rotate'],
    details:
      'With --rotate all hosts first trust the new authority too, then get certificates from it, then stop trusting the old\n' +
      'one. Volumes stay in use; the etcd members restart one by one. All hosts must be up. Existing join tokens become\n' +
      'invalid. Until the rotation is complete, anyone who has the private key of the old authority still has access and can\n' +
      'read the new key: keep removed hosts switched off, and close ports 23790 to 23792 to machines outside the cluster.\n' +
      '--rotate asks you to type the cluster ID.',
    options: {
      rotate: flag('Rotate the certificate authority and show the progress'),
      ...planOptions,
      confirm,
      timeout: timeout('10m'),
    },
    isReadOnly: ({ options }) => !options.rotate,
    json: rotatedAuthorityJson,
    load: async () => (await import('../cluster/authority.js')).showAuthority,
  }),
  withoutOptions({
    name: 'cluster state-backup',
    summary: 'Back up the records of the cluster (not the data in volumes) to a file on this host',
    examples: ['cluster state-backup'],
    details:
      'The file contains the records of all volumes, hosts and registrations. Back up the data in volumes separately.',
    json: stateBackupJson,
    load: async () => (await import('../cluster/state-backups.js')).makeStateBackup,
  }),
  withOptions({
    name: 'cluster state-backup ls',
    summary: 'List the state backups (records, not the data in volumes) on this host, newest first',
    examples: ['cluster state-backup ls'],
    options: listOptions('paths'),
    isReadOnly: true,
    json: lines(stateBackupRowJson),
    load: async () => (await import('../cluster/state-backups.js')).listStateBackups,
  }),
  withOptions({
    name: 'cluster state-backup restore',
    summary: 'Restore the records of the cluster from a state backup; later changes are lost',
    examples: ['cluster state-backup restore ./copy.openebs-state.gz'],
    details: `FILE is a path on this host. Data in volumes does not change. ${ASKS_FOR_ID}`,
    arguments: [{ type: stateBackupFile }],
    options: { ...planOptions, confirm, timeout: timeout('2m') },
    json: changedMembershipJson,
    load: async () => (await import('../cluster/recovery.js')).restoreStateBackup,
  }),
  withOptions({
    name: 'cluster recover',
    summary: 'Restart etcd with the data of this host after most voting members are permanently lost',
    examples: ['cluster recover'],
    details: `Run the command on one host only: one that was running when the others failed, because it has the newest data.\nThe other hosts then use its etcd.\n${ASKS_FOR_ID}`,
    options: { ...planOptions, confirm, timeout: timeout('2m') },
    json: changedMembershipJson,
    load: async () => (await import('../cluster/recovery.js')).recoverCluster,
  }),
  withOptions({
    name: 'cluster down',
    summary: 'Take the whole cluster down and keep all data',
    examples: ['cluster down'],
    details:
      'Every host stops its volumes, then etcd, and disables its plugin. The command fails, and lists the reasons, if containers\n' +
      'use volumes or if hosts are unavailable. To start the cluster again, run "docker plugin enable openebs" on each host.\n' +
      'With --purge the command also removes all volumes and data, and needs the cluster ID: --yes is not enough.',
    options: {
      purge: flag('Also remove all volumes, their data and all records'),
      force: flag(
        'Continue even if hosts are unavailable; these hosts keep the data on their own disks',
        'f',
      ),
      ...planOptions,
      confirm,
      timeout: timeout('5m'),
    },
    json: clusterDownJson,
    load: async () => (await import('../cluster/down.js')).takeClusterDown,
  }),
];
