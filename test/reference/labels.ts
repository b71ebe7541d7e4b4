/** The labels of containers for users. unit/compatibility.test.ts compares them with the source. */

export const LABELS: Readonly<Record<string, string>> = {
  'openebs.node': 'Run it on [this host](docker-api.md)',
  'openebs.constraint': 'Run it, or its [standby](failover.md#give-a-project-a-standby), on a host that fits',
  'openebs.affinity': 'Run it with, or apart from, something else',
  'openebs.strategy': 'How to choose among the hosts',
  'openebs.failover': '`true`: start it on [another host](failover.md) if its own is lost',
  'openebs.exclude': 'Paths in the container that get [no protection](protect.md)',
  'openebs.syslog': '`off`: do not send its log to `SYSLOG`',
  'docker-volume-backup.archive-pre':
    'A command to run before a [backup](backups.md); `.user` names its user',
  'docker-volume-backup.archive-post': 'The same, after its snapshot',
  'docker-volume-backup.exec-pre': 'As `archive-pre`',
  'docker-volume-backup.exec-post': 'As `archive-post`',
  'docker-volume-backup.stop-during-backup': 'Stop it for a backup',
  'docker-volume-backup.stop-during-backup-no-restart': 'The same, and leave it stopped',
  'openebs.host': 'Set by the plugin, in the lists of all hosts: its host',
  'openebs.copy': 'Set on the containers of a [copy](copies.md): its ID',
  'openebs.role': "Set on the plugin's own containers: their purpose",
  'openebs.volume': "Set on the plugin's own containers: their volume",
};

/** Names of the same form that only the plugin reads: labels, keys in Ceph, sockets and files. */
export const INTERNAL_NAMES: readonly string[] = [
  'openebs.cluster',
  'openebs.container',
  'openebs.discovery',
  'openebs.export',
  'openebs.home',
  'openebs.image',
  'openebs.import',
  'openebs.import.late',
  'openebs.refuse',
  'openebs.rehearsal',
  'openebs.rollback',
  'openebs.scheduler',
  'openebs.sock',
  'openebs.state',
  'openebs.trial',
  'openebs.unavailable',
  'openebs.yml',
];
