/**
 * The codes of the findings of the core. A service has a file of the same name. docs/troubleshooting.md is
 * generated from these files, and test/README.md says how to add a code. Scripts rely on a released code.
 */

/** What the docs say about a code. */
export type CodeEntry =
  /** A command ends it, and a test follows each remedy. Give `onlyIf` if the command gives something up. */
  | { readonly means: string; readonly command: string; readonly onlyIf?: string }
  /** No command can end it. `noCommand` says what only a person can do, or that it ends by itself. */
  | { readonly means: string; readonly noCommand: string }
  /** It is always a note, and needs no action. */
  | { readonly informs: string };

export type CodeList = Readonly<Record<string, CodeEntry>>;

/** A service adds its list with `declare module`. */
export interface CodeLists {
  readonly core: typeof coreCodes;
}

type CodesWith<List, Entry> = { [Name in keyof List]: List[Name] extends Entry ? Name : never }[keyof List];
type CodesOf<Entry> = { [Part in keyof CodeLists]: CodesWith<CodeLists[Part], Entry> }[keyof CodeLists];

export type Code = CodesOf<CodeEntry>;
/** The codes whose findings may have remedies. */
export type CommandCode = CodesOf<{ readonly command: string }>;

export const coreCodes = {
  'plugin-starting': { means: 'the plugin is still starting', noCommand: 'wait; its log shows each step' },
  'plugin-misnamed': { means: 'the plugin is not named `openebs`', command: 'docker plugin rm -f NAME' },
  'plugin-stopped': { means: 'the plugin of a host is stopped', command: 'docker plugin enable openebs' },
  'task-failed': { means: 'a task of the plugin keeps failing', noCommand: 'fix the cause that it names' },
  'events-interrupted': { means: 'Docker sends no events', noCommand: 'find out why Docker hangs' },

  // Only `doctor` finds these.
  'plugin-unusable': {
    means: 'the plugin is missing, or does not start',
    noCommand: 'fix the cause that it names',
  },
  'engine-unsuitable': { means: 'Docker is stopped, too old or rootless', noCommand: 'start or replace it' },
  'kernel-unsuitable': {
    means: 'FUSE, loop devices or cgroups are missing',
    noCommand: 'configure the kernel',
  },
  'port-taken': { means: 'another program has a port of the plugin', noCommand: 'choose which one moves' },
  'port-blocked': { means: 'a port of another host does not answer', noCommand: 'open the firewalls' },
  'clocks-differ': { means: 'the clocks of hosts differ', noCommand: 'set up NTP' },
  'disk-slow': { means: 'the disk is too slow for etcd', noCommand: 'use a faster one' },

  'container-waiting': {
    means: 'a container waits for its volume',
    command: 'docker update --restart no NAME',
    onlyIf: 'it must stay stopped',
  },
  'container-held-back': {
    means: 'the plugin gave up starting a container',
    command: 'docker update --restart no NAME',
    onlyIf: 'you do not need it',
  },
  'container-io-errors': { means: 'a container has lost its volume', command: 'docker restart NAME' },
  'containers-left-stopped': {
    means: 'an operation could not restart containers',
    noCommand: 'decide which ones to start or remove',
  },
  'path-not-mounted': {
    means: 'a directory lacks its volume',
    command: 'project protect PROJECT',
    onlyIf: 'you have restored the volume',
  },
  'path-not-seen': { means: 'a container started before its data', command: 'docker restart NAME' },
  'path-renamed': { means: 'a project directory was renamed', command: 'mv -T NEW OLD' },

  'volume-failed': { means: 'a volume has an error', noCommand: 'fix the cause that it names' },
  'volume-lost': {
    means: 'the data of a volume is missing',
    command: 'volume forget NAME',
    onlyIf: 'you cannot bring it back',
  },
  'volume-full': { means: 'a volume is full', command: 'volume resize NAME SIZE' },
  'volume-nearly-full': { means: 'a volume is nearly full', command: 'volume update NAME -o autogrow=disk' },
  'volume-out-of-files': { means: 'a volume is running out of inodes', command: 'volume resize NAME SIZE' },
  'volume-password-exposed': {
    means: 'a removed host may know the password of a volume',
    noCommand: 'choose a time to restart its containers',
  },
  'orphaned-item': {
    means: 'data belongs to no volume',
    command: 'volume restore ID',
    onlyIf: 'the records call it deleted, and status does not advise to adopt it',
  },
  'pool-unusable': { means: 'a pool is not mounted, or in memory', noCommand: 'connect or mount its disk' },
  'system-disk-full': {
    means: 'the disk of Docker or of the plugin is full, or nearly',
    noCommand: 'free space, or enlarge the disk',
  },
  'pool-full': {
    means: 'the disk of a pool is full, or nearly',
    noCommand: 'free space, or enlarge the disk',
  },
  'pool-image-full': { means: 'a pool of a fixed size is full, or nearly', command: 'pool resize NAME SIZE' },
  'ceph-unavailable': { means: 'hosts cannot use a Ceph pool', noCommand: 'repair Ceph, or the network' },
  'ceph-full': { means: 'your Ceph pool is full, or nearly', noCommand: 'raise its quota, or add OSDs' },

  'host-unavailable': { means: 'a host is down', command: 'host rm HOST', onlyIf: 'it is lost for good' },
  'host-disk-failed': { means: 'the disk of a host fails', noCommand: 'repair or replace the disk' },
  'host-removed': {
    means: 'a removed host still stores volumes',
    command: 'backup restore VOLUME',
    onlyIf: 'that host does not return',
  },
  'host-duplicate': { means: 'two hosts have one node ID', noCommand: 'decide which one is the clone' },
  'host-drained': { means: 'a host gets no new volumes', command: 'host drain --undo HOST' },
  'host-problem': { means: 'another host reports a problem', noCommand: 'fix the cause on that host' },
  'heartbeat-missing': { means: 'this host writes no heartbeat', noCommand: 'find the cause in the log' },

  'etcd-unusable': { means: 'this host cannot use etcd', noCommand: 'fix the cause that it names' },
  'etcd-majority-lost': {
    means: 'most hosts with etcd are down',
    command: 'cluster recover',
    onlyIf: 'they are lost for good',
  },
  'etcd-member-down': { means: 'a member of etcd does not work', noCommand: 'start or repair its host' },
  'etcd-data-lost': {
    means: 'the data of etcd is damaged or gone',
    command: 'cluster state-backup restore FILE',
    onlyIf: 'no other member has the data',
  },
  'etcd-alarm': { means: 'etcd rejects writes', noCommand: 'wait: the plugin frees space' },
  'etcd-restart': {
    means: 'a member waits for its restart, or failed it',
    noCommand: 'find the cause in its log',
  },
  'etcd-voters': { means: 'etcd has too few or too many voters', noCommand: 'let another host join' },
  'ca-expiring': { means: 'the certificate authority expires', command: 'cluster ca --rotate' },
  'record-unreadable': { means: 'a record is damaged, or too new', noCommand: 'repair it, or upgrade' },
  'operation-unreadable': { means: 'the record of an operation is damaged', command: 'operation cancel ID' },
  'records-incomplete': { means: 'this host lacks records', noCommand: 'wait until etcd answers' },

  'notification-failed': { means: 'a notification was not delivered', command: 'notify test KIND' },
  'notification-lost': { means: 'a restore lacks the URL of a notification', command: 'notify add KIND' },
  'policy-failed': { means: 'a policy of the registrator fails', noCommand: 'correct its file' },
  'consul-failed': { means: 'Consul cannot be used', noCommand: 'check the agent and `CONSUL_*`' },

  'volume-changing': { informs: 'a volume is being created or removed' },

  'volumes-remote': { informs: 'volumes are used over the network' },
  'trash-purged-early': { informs: 'removed volumes were purged early' },
  'versions-differ': { informs: 'hosts or containers run different versions' },
  'etcd-changing': { informs: 'a member of etcd is being added or removed' },
  'not-registered': { informs: 'something is not registered' },
  'events-lost': { informs: 'events were lost' },
  repaired: { informs: 'the plugin has repaired its containers' },
} as const satisfies CodeList;
