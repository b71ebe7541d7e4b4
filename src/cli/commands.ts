/** All commands, in the order of the help. The tables in docs/command.md are generated from this file. */
import type { Command, OptionTexts } from './command.js';

export const commonOptions: OptionTexts = {
  '--format FORMAT': "Format the output: table, json, or a template such as '{{.Name}}'",
  '--socket PATH': 'Admin socket of the plugin (default /run/openebs/admin.sock)',
  '-h, --help': 'Print usage',
};

const timeout = (usual: string): OptionTexts => ({
  '--timeout DURATION': `Maximum time to wait for the result (default ${usual})`,
});
const hosts = { '--hosts NUMBER': 'Number of hosts that can join with the token, 1 to 100 (default 1)' };
const confirm = {
  '--confirm CLUSTER': 'Confirm with the cluster ID, so that the command does not ask for it (for scripts)',
};
const pretty = { '--pretty': 'Print the information in a human friendly format instead of JSON' };
const asks = 'The command asks you to type the cluster ID.';
const node = 'NODE is a name from "node ls", or a node ID.';

export const commands: readonly Command[] = [
  {
    usage: 'cluster status [OPTIONS]',
    alias: 'status',
    summary: 'Show the state of the cluster, its problems and how to fix them',
    details:
      'Shows the cluster as this host sees it, with the volume problems that other hosts report. The exit\n' +
      'code is 0 if there are no problems, and 1 if there are some.',
    options: { '-v, --verbose': 'Also show the cluster ID and the details of a healthy etcd' },
    load: async () => (await import('./status/cluster-status.js')).showStatus,
  },
  {
    usage: 'cluster init --advertise ADDR [OPTIONS]',
    summary: 'Initialize a cluster on this host and print the command that other hosts join with',
    details:
      'Volumes and containers keep running while the plugin restarts. Run the command again with the same address to get\n' +
      'another token; nothing else changes then.',
    options: {
      '--advertise ADDR': 'IP address at which other hosts reach this host',
      '--voters 1|3|5':
        'Number of hosts that run a voting etcd member: 1, 3 (one can fail) or 5 (two can fail); default 3',
      ...hosts,
      ...timeout('2m'),
    },
    load: async () => (await import('./cluster/init.js')).initCluster,
  },
  {
    usage: 'cluster join [OPTIONS] TOKEN',
    summary: 'Join a cluster with a token from one of its hosts',
    details:
      'Other users of the host can see the arguments of a running command. To hide the token from them,\n' +
      'use - as TOKEN: the command then reads the token from standard input.\n' +
      'By default the plugin joins through one of the hosts whose addresses are in the token.',
    options: {
      '--advertise ADDR':
        'IP address at which other hosts reach this host (default: the address that it uses to join)',
      '--discovery SPEC':
        'How to find the cluster: token (default), static:HOST[:PORT],..., dns:NAME, multicast, swarm, unix:PATH',
      ...timeout('2m'),
    },
    load: async () => (await import('./cluster/membership.js')).joinCluster,
  },
  {
    usage: 'cluster token create [OPTIONS]',
    summary: 'Create a join token and print the command that other hosts join with',
    options: {
      ...hosts,
      '--ttl DURATION': 'Time until the token expires, 1m to 7d (default 1h)',
      '-q, --quiet': 'Only display the token',
    },
    load: async () => (await import('./cluster/tokens.js')).createToken,
  },
  {
    usage: 'cluster token ls [OPTIONS]',
    summary: 'List valid join tokens',
    options: { '-q, --quiet': 'Only display IDs' },
    load: async () => (await import('./cluster/tokens.js')).listTokens,
  },
  {
    usage: 'cluster token revoke ID...',
    alias: 'cluster token rm',
    summary: 'Revoke one or more join tokens',
    details: 'Hosts that have already joined stay in the cluster.',
    load: async () => (await import('./cluster/tokens.js')).revokeTokens,
  },
  {
    usage: 'cluster leave [OPTIONS]',
    summary: 'Leave the cluster; this host continues as a cluster of its own',
    details:
      'The command fails, and lists the volumes, if volumes store their data on this host or are attached here. It also fails\n' +
      'if the cluster does not answer. With --force the cluster loses the volumes that this host stores.',
    options: {
      '--force': 'Leave even if the cluster loses volumes or does not answer',
      ...timeout('2m'),
    },
    load: async () => (await import('./cluster/membership.js')).leaveCluster,
  },
  {
    usage: 'cluster remove-node [OPTIONS] NODE',
    alias: 'node rm',
    summary: 'Remove a lost host from the cluster',
    details:
      'NODE is a name from "node ls", or a node ID. The command fails if the host is alive. It also fails, and lists the\n' +
      'volumes, if volumes would lose their data.',
    options: { '--force': 'Remove the host even if volumes lose their data' },
    load: async () => (await import('./node-settings.js')).removeNode,
  },
  {
    usage: 'cluster voters 1|3|5',
    summary: 'Set the number of hosts that run a voting etcd member: 1, 3 or 5',
    load: async () => (await import('./cluster/init.js')).setVoters,
  },
  {
    usage: 'cluster ca [OPTIONS]',
    summary: 'Show or rotate the certificate authority of the cluster',
    details:
      'With --rotate all hosts first trust the new authority too, then get certificates from it, then stop trusting the old\n' +
      'one. Volumes stay in use; the etcd members restart one by one. All hosts must be up. Existing join tokens become\n' +
      'invalid. Until the rotation is complete, anyone who has the private key of the old authority still has access and can\n' +
      'read the new key: keep removed hosts switched off, and close ports 23790 to 23792 to machines outside the cluster.\n' +
      '--rotate asks you to type the cluster ID.',
    options: {
      '--rotate': 'Rotate the certificate authority and show the progress',
      ...confirm,
      ...timeout('10m'),
    },
    load: async () => (await import('./cluster/authority.js')).showAuthority,
  },
  {
    usage: 'cluster backup',
    summary: 'Back up the records of the cluster (not the data in volumes) to a file on this host',
    details:
      'The file contains the records of all volumes, hosts and registrations. Back up the data in volumes separately.',
    load: async () => (await import('./cluster/backups.js')).makeBackup,
  },
  {
    usage: 'cluster backup ls [OPTIONS]',
    summary: 'List the backups of records (not of the data in volumes) on this host, newest first',
    options: { '-q, --quiet': 'Only display paths' },
    load: async () => (await import('./cluster/backups.js')).listBackups,
  },
  {
    usage: 'cluster restore [OPTIONS] FILE',
    summary: 'Restore the records of the cluster from a backup; changes made after the backup are lost',
    details: `FILE is a path on this host. Data in volumes does not change. ${asks}`,
    options: { ...confirm, ...timeout('2m') },
    load: async () => (await import('./cluster/backups.js')).restoreCluster,
  },
  {
    usage: 'cluster recover [OPTIONS]',
    summary: 'Restart etcd with the data of this host after most voting members are permanently lost',
    details: `Run the command on one host only: one that was running when the others failed, because it has the newest data.\nThe other hosts then use its etcd.\n${asks}`,
    options: { ...confirm, ...timeout('2m') },
    load: async () => (await import('./cluster/backups.js')).recoverCluster,
  },
  {
    usage: 'cluster down [OPTIONS]',
    summary: 'Take the whole cluster down and keep all data',
    details:
      'Every host stops its volumes, then etcd, and disables its plugin. The command fails, and lists the reasons, if containers\n' +
      'use volumes or if hosts are unavailable. To start the cluster again, run "docker plugin enable openebs" on each host.\n' +
      'With --purge the command also removes all volumes and data, and asks you to type the cluster ID.',
    options: {
      '--purge': 'Also remove all volumes, their data and all records',
      '--force': 'Continue even if hosts are unavailable; these hosts keep their data',
      ...confirm,
      ...timeout('5m'),
    },
    load: async () => (await import('./cluster/down.js')).takeClusterDown,
  },
  {
    usage: 'node ls [OPTIONS]',
    summary: 'List nodes in the cluster',
    options: { '-q, --quiet': 'Only display IDs' },
    load: async () => (await import('./nodes.js')).listNodes,
  },
  {
    usage: 'node inspect [OPTIONS] NODE...',
    summary: 'Display detailed information on one or more nodes',
    details: node,
    options: pretty,
    load: async () => (await import('./nodes.js')).inspectNodes,
  },
  {
    usage: 'node label NODE KEY=VALUE...',
    summary: 'Add or remove labels of a host',
    details: `KEY=VALUE adds or changes a label, KEY- removes it. ${node}`,
    load: async () => (await import('./node-settings.js')).labelNode,
  },
  {
    usage: 'node drain [OPTIONS] NODE',
    summary: 'Stop placing volumes and etcd members on a host',
    details: `Existing volumes stay on the host, and containers can still use them. ${node}`,
    options: { '--undo': 'Allow new volumes and etcd members again' },
    load: async () => (await import('./node-settings.js')).drainNode,
  },
  {
    usage: 'volume ls [OPTIONS]',
    summary: 'List volumes',
    details:
      'STATE is ready, full, troubled (TROUBLE says why), unavailable (the host with the data is down), lost (that host was\n' +
      'removed), unknown (this host cannot reach etcd), creating, removing or unreadable. USED is the space that its files use.\n' +
      'Filters: name=TEXT (part of the name), state=STATE, node=NODE (stores the data),\n' +
      'attached=NODE, fs=FS, pool=POOL, troubled=true|false (has an error). Filters with the same key are alternatives;\n' +
      'filters with different keys must all match.',
    options: {
      '-f, --filter KEY=VALUE...': 'Only display volumes that match',
      '-q, --quiet': 'Only display names',
    },
    load: async () => (await import('./volumes.js')).listVolumes,
  },
  {
    usage: 'volume inspect [OPTIONS] NAME...',
    summary: 'Display detailed information on one or more volumes',
    options: pretty,
    load: async () => (await import('./volumes.js')).inspectVolumes,
  },
  {
    usage: 'volume forget NAME...',
    summary: 'Remove volumes whose data is lost',
    details:
      'Use it if the host that stores a volume runs, but the data is lost, for example after the host was reinstalled. Deletes\n' +
      'no data: if the disk comes back, "docker openebs status" shows where the data is.',
    load: async () => (await import('./volumes.js')).forgetVolumes,
  },
  {
    usage: 'schedule explain [OPTIONS] [NAME]',
    summary: 'Show which host would store a new volume, or run a new container, and why',
    details:
      'Takes the options of "docker volume create", or with --container some of "docker run", but creates nothing. The exit\n' +
      'code is 1 if no host is possible. For containers, it needs the setting CLUSTER_API=on.',
    options: {
      '-o, --opt KEY=VALUE...': 'Set an option of the volume, such as strategy=spread',
      '--container': 'Ask for a container, as "docker --context openebs run" would create it',
      '-v, --volume NAME:PATH...': 'With --container: mount this volume or directory',
      '--label KEY=VALUE...': 'With --container: set a label, such as openebs.strategy=spread',
      '--project PROJECT': 'With --container: the Compose project of the container',
    },
    load: async () => (await import('./schedule.js')).explainSchedule,
  },
  {
    usage: 'schedule default [OPTIONS] [OPTION=VALUE]...',
    summary: 'Show or change where the cluster stores volumes that are created without a placement option',
    details:
      'The placement options are node, constraint, affinity and strategy, as for "docker volume create". Without OPTION=VALUE\n' +
      'the command shows the default. A host with the setting PLACEMENT has its own default.',
    options: { '--clear': 'Reset the default: a host stores the volumes that are created on it' },
    load: async () => (await import('./schedule.js')).defaultPlacement,
  },
  {
    usage: 'events [OPTIONS]',
    summary: 'Show past Docker events of all hosts',
    details:
      'The newest event is last. TIME is a date such as 2026-01-02T03:04:05Z, seconds since 1970, or an age such as 10m or\n' +
      '1h30m. With --format json each line is one event.',
    options: {
      '--since TIME': 'Only display events since this time',
      '--until TIME': 'Only display events until this time',
      '--type TYPE...':
        'Only display container, image, plugin, volume, network, daemon or journal (possibly lost) events',
      '--action ACTION...': 'Only display this action, such as start, die or mount',
      '--actor OBJECT': 'Only display events of the container, volume or other object with this ID or name',
      '--node NODE': 'Only display events of this host',
      '-n, --limit NUMBER': 'Show at most the newest NUMBER events (default 1000, maximum 10000)',
    },
    load: async () => (await import('./events.js')).showEvents,
  },
  {
    usage: 'logs [OPTIONS] [NAME...]',
    summary: 'Show the logs of containers on all hosts, in the order of time',
    details:
      'Without NAME, shows all containers except those of the plugin. With --follow, also those that start later. Needs the setting\n' +
      'CLUSTER_API=on. The order is as exact as the clocks of the hosts.',
    options: {
      '-f, --follow': 'Wait for new lines',
      '--since TIME': 'Only show lines since this time, such as 2026-01-02T03:04:05Z or 10m',
      '-n, --tail NUMBER': 'Show at most the newest NUMBER lines of each container',
      '-t, --timestamps': 'Show the time of each line',
      '--project PROJECT...': 'Only show containers of this Compose project',
      '--label KEY=VALUE...': 'Only show containers with this label',
      '--host HOST...': 'Only show containers of this host',
    },
    load: async () => (await import('./logs.js')).showLogs,
  },
  {
    usage: 'context update',
    summary: 'Make a Docker context for each host of the cluster, and one for all hosts',
    details:
      'Then "docker --context web2 ps" shows the containers of host web2, and "docker --context openebs ps" those of all hosts.\n' +
      'From then on, the plugin updates them when a host joins or leaves. Needs the setting CLUSTER_API=on.',
    load: async () => (await import('./contexts.js')).updateContexts,
  },
  {
    usage: 'doctor',
    summary: 'Check whether this host can run volumes, and show how to fix problems',
    details:
      'Works without the plugin and etcd. Writes one temporary file to measure the disk and changes nothing else. The exit\n' +
      'code is 1 if a check fails. Run it as root.',
    load: async () => (await import('./doctor/doctor.js')).runDoctor,
  },
  {
    usage: 'install FOLDER [NAME=VALUE]...',
    summary: 'Install or upgrade the plugin from an unpacked release archive',
    details:
      'install.sh in the archive runs this command. FOLDER is the folder "plugin" of the archive, NAME=VALUE changes a\n' +
      'setting of the plugin. During an upgrade containers keep their volumes, and the plugin keeps its other settings. If the\n' +
      'new plugin does not start, the command restores the previous one.',
    load: async () => (await import('./install/install.js')).installPlugin,
  },
  {
    usage: 'version',
    summary: 'Show the versions of this command and of the plugin',
    load: async () => (await import('./version.js')).showVersion,
  },
  {
    usage: 'completion bash|zsh',
    summary: 'Generate the completion script for a shell',
    details: 'In ~/.bashrc:  source <(docker openebs completion bash)',
    load: async () => (await import('./command-line/completion.js')).printScript,
  },
];
