/**
 * All figures of `make bench`. Each bench names the **goal** of a figure: what we want, usually relative to a
 * yardstick of the same run. This table says how far the **limit** is from that: what today's code keeps, and
 * what a regression breaks.
 *
 * A slack leaves about a fifth beyond what two processors reach. On a shared machine, figures of I/O vary by
 * half with the same code, so their limits catch only large regressions.
 */
export interface Figure {
  /**
   * The limit is this many times worse than the goal, because the goal is not reached or the figure is noisy.
   * Default: 1.
   */
  readonly slack?: number;
  /**
   * It is the time or processor time of some work, with a fixed goal. On a slower machine its limit grows as
   * the start of Node does (table.ts).
   */
  readonly isWork?: boolean;
  /** Why the goal is not reached, in one line. */
  readonly cause?: string;
  /** It needs minutes, so `make bench` measures it only with LONG=1. */
  readonly isLong?: boolean;
}

/** The flushes for a commit of 8 KiB. The tenths are for the timers of the file systems. */
export const FLUSHES = {
  'pool on ext4': { overwrites: 2.2, appends: 4.4 },
  'pool on XFS': { overwrites: 1.2, appends: 4.4 },
  'pool in an image': { overwrites: 2.2, appends: 7.5 },
  'replicated pool': { overwrites: 1.6, appends: 3.6 },
};

const work = (processes: number, calls: number, writes: number) => ({
  processes,
  'engine calls': calls,
  'etcd writes': writes,
});

/** What a request may need, with any number of projects: what it needs today, and one or two more. */
export const WORK = {
  create: work(3, 12, 8),
  mount: work(9, 3, 2),
  unmount: work(6, 2, 2),
  remove: work(3, 8, 7),
  'snapshot of a project': work(16, 18, 15),
  'snapshot ls of a project': work(1, 5, 1),
  status: work(1, 3, 1),
  'project ls': work(1, 1, 1),
  'volume ls': work(1, 1, 1),
  'dashboard after a change': work(1, 3, 1),
};

function rowsOf(table: Record<string, object>, nameOf: (row: string, column: string) => string) {
  const names = Object.entries(table).flatMap(([row, cells]) =>
    Object.keys(cells).map((column) => nameOf(row, column)),
  );
  return Object.fromEntries(names.map((name) => [name, {}]));
}

const LOOP = 'each request passes through the one thread of its loop device';
const FUSE = 'each request passes through a loop device and FUSE, which qemu-img skips';
const COMMIT = 'a commit passes through a loop device, and needs two flushes on ext4 instead of one';
const COMMIT_IN_IMAGE =
  'the first commit into a block after a snapshot needs a new block, and so a write to the log of the pool';
const TWO_LOOPS = 'a commit passes through two loop devices, and needs two flushes instead of one';
const REMOTE_COMMIT =
  'a commit passes through a loop device, FUSE, QEMU and tgtd: 18 context switches instead of 5';
const ONE_BY_ONE =
  'Docker mounts one volume after the other, and each needs a record, a loop device, a mount and checks of them';
const WALKS = 'it walks the files several times: to measure, to copy and to compare them';
const UPDATE = 'the new container waits for the snapshot of its project';
const TWO_CONTAINERS = 'each volume needs a container on both hosts, and then a login and a mount';
const NOISY_RATE =
  'each rate is the difference of two times, and the ratio varies from 60 to 100 % between runs';
const THREE_COPIES = 'three OSDs share the two processors of one machine';

const START = 'the command starts Node, and then asks the plugin several times';
const SCAN = 'it reads the containers and the files of the project again';
const CHECKS = 'each step checks the pool and the backing file of each volume again';
const WATCHES = 'after each start it watches the containers that have no health check';
const RESTICS = 'restic starts several times, each in a container';

/** A large project has the limits of a small one: no command may fall further behind its plain tool. */
export const COMMANDS = {
  'plan of protect': { slack: 3.6, cause: SCAN },
  protect: { slack: 4.9, cause: WALKS },
  'snapshot create': { slack: 1.2, cause: CHECKS },
  'project inspect': { slack: 2.5, cause: SCAN },
  'project ls': { slack: 1.9, cause: START },
  'volume ls': { slack: 1.4, cause: START },
  'pool ls': { slack: 1.8, cause: START },
  'host ls': {},
  'backup repo ls': {},
  'volume inspect': {},
  'operation ls': { slack: 1.5, cause: START },
  status: { slack: 2, cause: START },
  doctor: { slack: 2.2, cause: START },
  'snapshot ls': { slack: 1.2, cause: START },
  'plan of a rollback': { slack: 4.7, cause: SCAN },
  rollback: { slack: 1.8, cause: CHECKS },
  'rollback of the data': { slack: 1.8, cause: CHECKS },
  'rollback of the software': { slack: 1.8, cause: CHECKS },
  'snapshot rm': {},
  clone: {},
  'rm of the copy': {},
  'update after a trial': { slack: 1.8, cause: WATCHES },
  'first backup': { slack: 3.6, cause: RESTICS },
  'later backup': { slack: 3.1, cause: RESTICS },
  'backup ls': { slack: 1.6, cause: RESTICS },
  'backup browse': { slack: 3.1, cause: RESTICS },
  'restore of a file': { slack: 5.3, cause: RESTICS },
  'backup find': { slack: 3.8, cause: RESTICS },
  'backup verify': { slack: 3.4, cause: RESTICS },
  restore: { slack: 5.2, cause: RESTICS },
  'backup rm': { slack: 2.6, cause: RESTICS },
  'dashboard, overview': {},
  'dashboard, snapshots': {},
  'dashboard, project-cost': {},
  'dashboard, project-backup-cost': { slack: 1.4, cause: SCAN },
  'dashboard, events': {},
  'dashboard, services': {},
  'dashboard, io': {},
  'dashboard, cost': {},
  'dashboard, backup-schedules': {},
  'dashboard, repositories': {},
  'dashboard, backup-files': { slack: 4.2, cause: RESTICS },
  'dashboard, backup-file': { slack: 6.2, cause: RESTICS },
  'dashboard, backups': { slack: 1.4, cause: RESTICS },
  'dashboard, backup-runs': { slack: 1.7, cause: RESTICS },
  prune: {},
  unprotect: { slack: 4.9, cause: WALKS },
  'volume import': { slack: 2.1, cause: WALKS },
} satisfies Record<string, Figure>;

const commandRows = Object.entries(COMMANDS).flatMap(([name, figure]): [string, Figure][] => [
  [`small project: ${name}`, figure],
  [`large project: ${name}`, { ...figure, isLong: true }],
]);

export const figures = {
  commands: {
    ...Object.fromEntries(commandRows),
    'small project: protect, processor time of the plugin': { isWork: true, slack: 3, cause: CHECKS },
    'up of a service with six secrets': {},
  },
  counts: {
    ...rowsOf(FLUSHES, (pool, commit) => `flushes for a commit that ${commit}, ${pool}`),
    'flushes for a commit that overwrites, replicated pool': { isLong: true },
    'flushes for a commit that appends, replicated pool': { isLong: true },
    ...rowsOf(WORK, (request, kind) => `${request}: ${kind}`),
  },
  projects: {
    'plugin memory after 2,000 container starts and 200 snapshots': { isLong: true },
    '40 projects: status': { isLong: true },
    '40 projects: project ls': { isLong: true },
    '40 projects: mount': {
      slack: 1.4,
      isLong: true,
      cause: 'it reads the mount tables about ten times, and the kernel formats each line anew',
    },
    '40 projects, dashboard open: processor': {
      isWork: true,
      slack: 1.6,
      isLong: true,
      cause: 'plugin and etcd need 1.2 % without any volume, and the page asks every 2 s',
    },
    '40 projects, dashboard open: plugin memory': {
      slack: 1.2,
      isLong: true,
      cause: 'it has 130 MB without any project',
    },
  },
  main: {
    'plugin process start -> socket listening': { isWork: true },
    'docker openebs --help, script': { isWork: true },
    'docker openebs --help, single executable': { isWork: true },
    'create, ready to mount': {},
    'first mount': {},
    'later mount': {},
    unmount: {},
    remove: {},
    'plugin memory, right after these calls': {
      slack: 1.1,
      cause: 'Node keeps the memory that a burst of calls has needed until the plugin is idle',
    },
    'iSCSI: 4k randwrite, depth 1': { slack: 1.6, cause: FUSE },
    'iSCSI: 4k randwrite, depth 32': { slack: 1.4, cause: FUSE },
    'iSCSI: 4k randread, depth 1': { slack: 2.1, cause: FUSE },
    'iSCSI: 4k randread, depth 32': { slack: 1.5, cause: FUSE },
    'iSCSI: 1M write, depth 4': { slack: 1.2, cause: FUSE },
    'iSCSI: 1M read, depth 4': { slack: 1.9, cause: FUSE },
    'buffered writes by iSCSI, 300 MiB and fsync': {},
    'Get, 1,000 volumes, etcd paused, p99': { isWork: true, slack: 1.8 },
    'List, 1,000 volumes, etcd paused, p99': { isWork: true },
    'Capabilities, 1,000 volumes, etcd paused, p99': { isWork: true },
    'plugin memory, 1,000 volumes': {},
    'iSCSI: 4k randread, depth 32, 1 ms of latency': { slack: 1.6, cause: FUSE },
    'iSCSI: 4k randwrite, depth 1, 1 ms of latency': {},
    'iSCSI: 4k randread, depth 32, 10 ms of latency': { slack: 1.1, cause: FUSE },
    'iSCSI: 4k randwrite, depth 1, 10 ms of latency': {},
  },
  disk: {
    'own host: 4k randwrite, depth 1': { slack: 1.2, cause: LOOP },
    'own host: 4k randwrite, depth 32': { slack: 1.7, cause: LOOP },
    'own host: 4k randread, depth 1': { slack: 1.2, cause: LOOP },
    'own host: 4k randread, depth 32': { slack: 1.7, cause: LOOP },
    'own host: 1M write, depth 4': { slack: 1.7, cause: LOOP },
    'own host: 1M read, depth 4': { slack: 1.1, cause: LOOP },
    'eight volumes: start of the container': { slack: 4.2, cause: ONE_BY_ONE },
    'eight volumes: mounts of each for a new container': {},
    'eight volumes: restart of the container': { slack: 4.1, cause: ONE_BY_ONE },
  },
  idle: {
    'no volumes: processor, plugin and etcd': { isWork: true, isLong: true },
    '100 idle volumes: processor': { isWork: true, slack: 1.5, isLong: true },
    '100 idle volumes: memory': { isLong: true },
    '100 mounted idle volumes: processor': { isWork: true, slack: 1.8, isLong: true },
    '100 mounted idle volumes: memory': { slack: 1.4, isLong: true },
    'plugin memory after these volumes and their events': { isLong: true },
    '100 mounted idle volumes: memory, beyond the same host after their removal': { isLong: true },
    'mount on another host -> its VSM is awake': { isWork: true },
    'mount over iSCSI, VSM awake': {},
    'eight volumes of another host, VSMs asleep': { slack: 1.9, cause: TWO_CONTAINERS },
    'eight volumes of another host, VSMs awake': { slack: 2, cause: TWO_CONTAINERS },
    'host of a cluster: processor, plugin and etcd': { isWork: true, isLong: true },
  },
  ceph: {
    'Ceph: first mount, with mkfs': { isWork: true },
    'Ceph: later mount': { isWork: true },
    'Ceph: 4k randwrite, depth 1': { slack: 1.3, cause: FUSE },
    'Ceph: 4k randwrite, depth 32': { slack: 1.3, cause: FUSE },
    'Ceph: 4k randread, depth 1': { slack: 1.4, cause: FUSE },
    'Ceph: 4k randread, depth 32': { slack: 1.2, cause: FUSE },
    'Ceph: 1M write, depth 4': { slack: 1.8, cause: FUSE },
    'Ceph: 1M read, depth 4': { slack: 1.1, cause: FUSE },
    'Ceph: containers and images of a host without a Ceph pool': {},
    'Ceph is unreachable: life of a volume in another pool': { isLong: true },
    'Ceph is unreachable: start of the plugin -> first mount in another pool': { isLong: true },
    'Ceph: memory of the client and of one mounted volume': {},
  },
  copy: {
    'sparse copy: until its source is free': {},
    'sparse copy: until it is on the disk': {},
  },
  transfer: {
    'move: first pass over the link': { slack: 1.1 },
    'move: last pass without changes, per GiB': {},
  },
  placement: {
    'choice of a host, 1,000 volumes on 30 hosts': {},
  },
  postgres: {
    'PostgreSQL, 1 client': { slack: 1.6, cause: COMMIT },
    'PostgreSQL, 8 clients': { slack: 1.4, cause: COMMIT },
    'writers held after ten snapshots with pgbench between them': { isWork: true, isLong: true },
    'PostgreSQL in a pool on XFS, 1 client': { slack: 1.3, cause: LOOP },
    'PostgreSQL in a pool on XFS, 8 clients': { slack: 1.2, cause: LOOP },
    'PostgreSQL over iSCSI, 1 client': { slack: 1.4, cause: REMOTE_COMMIT },
    'PostgreSQL over iSCSI, 8 clients': { slack: 1.5, cause: REMOTE_COMMIT },
    'PostgreSQL in a protected directory, 1 client': { slack: 1.9, cause: COMMIT_IN_IMAGE },
    'PostgreSQL in a protected directory, 8 clients': { slack: 1.6, cause: COMMIT_IN_IMAGE },
    'PostgreSQL in a protected directory whose log is rewritten, 1 client': { slack: 1.4, cause: TWO_LOOPS },
    'PostgreSQL in a protected directory whose log is rewritten, 8 clients': { slack: 1.4, cause: TWO_LOOPS },
  },
  snapshots: {
    'rollback of a project of three services': {
      slack: 2.6,
      cause: 'it then watches containers without a health check for 2 s, which `compose up` does not',
    },
    'snapshot of a mounted 10 GiB volume': {
      isWork: true,
      slack: 1.5,
      cause: 'the writers wait for a third of it, and it also saves each step in etcd and on the disk',
    },
    'writers held, fresh volume': { isWork: true },
    'clone of a snapshot of 10 GiB, ready to mount': { isWork: true },
    'stop of a quiet project with 2 GiB by protect': { slack: 1.5, isWork: true },
    'first backup of a directory': { slack: 1.5, cause: NOISY_RATE },
    'backup of a directory: fixed cost': {
      isWork: true,
      slack: 1.3,
      cause: 'restic starts three times, each in a container',
    },
    'writers held, after 50,000 scattered writes': { isWork: true },
    'first backup of a volume in use': { slack: 1.5, cause: NOISY_RATE },
    'second backup of an unchanged volume: added': {},
  },
  'project-clone': {
    'clone of a project with 10 GiB': {},
    'space for that clone': {},
  },
  backups: {
    'backup of a project with 40 small mounts': {},
    'backup of a project with 40 small mounts: jobs': {},
    'backup of a project with 40 small volumes': {},
    'backup of a project with 40 small volumes: jobs': {},
    'backup of 20,000 unchanged files': {},
    'backup of 20,000 unchanged files: jobs': {},
  },
  protect: {
    'update of a protected project with directories': { slack: 1.3, cause: UPDATE },
    'update of a protected project with volumes': { slack: 1.3, cause: UPDATE },
    'disk that a pool takes, 5 minutes after a peak': { isLong: true },
    'protect, 100,000 files': { slack: 1.9, isLong: true, cause: WALKS },
    'protect, 100,000 files: stop': { slack: 2.6, isLong: true, cause: WALKS },
    'protect, 6 local volumes: stop': { isWork: true },
    'protect, 6 local volumes: own containers started during the stop': {},
    'protect, 24 local volumes: stop': { isWork: true },
    'protect, 24 local volumes: own containers started during the stop': {},
    'protect, 6 directories: stop': { isWork: true },
    'protect, 6 directories: own containers started during the stop': {},
    'protect, 24 directories: stop': { isWork: true },
    'protect, 24 directories: own containers started during the stop': {},
  },
  cluster: {
    'end of the second join -> three healthy voters': { isLong: true },
    'move of a quiet 2 GiB volume: its container is stopped': { isLong: true },
    "leader's etcd killed -> first write, the worst": { isLong: true },
    "leader's host without power -> first write, the worst": { isLong: true },
    'end of the grace time -> a spare votes, three healthy': { isLong: true },
    'power for all four hosts -> first mount by a container': { isLong: true },
    'acknowledged writes that are lost': { isLong: true },
    'writes whose outcome stayed unknown': { isLong: true },
    'writes refused': { isLong: true },
  },
  failover: {
    'power loss -> first answer from the standby, the worst': { isLong: true },
    'the same, beyond FAILOVER_AFTER': { isLong: true },
  },
  replication: {
    'replicated pool: three joined hosts -> mounted volume': { isWork: true, isLong: true },
    'replicated pool: processor of an idle host': { isWork: true, isLong: true },
    'replicated pool: memory of an idle host': { isLong: true },
    'replicated pool: 4k randread, depth 1': { slack: 2.2, isLong: true, cause: FUSE },
    'replicated pool: 4k randread, depth 32': { slack: 1.4, isLong: true, cause: FUSE },
    'replicated pool: 1M read, depth 4': { slack: 1.4, isLong: true, cause: FUSE },
    'replicated pool: 4k randwrite, depth 1': { slack: 1.4, isLong: true, cause: FUSE },
    'replicated pool: 4k randwrite, depth 32': { slack: 1.4, isLong: true, cause: FUSE },
    'replicated pool: 1M write, depth 4': { slack: 1.8, isLong: true, cause: FUSE },
    'replicated pool: PostgreSQL, 1 client': { slack: 1.5, isLong: true, cause: THREE_COPIES },
    'replicated pool: PostgreSQL, 8 clients': { slack: 1.5, isLong: true, cause: THREE_COPIES },
    'replicated pool: writes pause when another host dies, the worst': { slack: 1.4, isLong: true },
  },
  clusterApi: {
    'docker ps, 1,000 containers on 10 hosts': { slack: 1.3 },
    'memory after 2,000 more calls and 20,000 events': { isLong: true },
    'docker exec -i, 200 MB to another host': { slack: 1.7 },
    'docker cp, 200 MB from another host': {},
  },
  registrator: {
    'registrations in bulk, 10,000 keys': {
      slack: 2.3,
      cause: 'unlike a raw put, it compares the revision of each key, and follows all keys with a watch',
    },
    '1,000 containers: start to all registered': { isWork: true },
    '1,000 containers: memory': { slack: 1.3 },
    '1,000 containers: resync, writes': {},
    'evaluations per event, 1,000 objects': {},
    '1,000 containers: start to all in the file for Traefik': { isWork: true },
    '1,000 containers: event to the file for Traefik, slowest': {},
    'memory after 100,000 more events': {},
    'the last event of these to all registered': { isWork: true, slack: 1.6 },
    'a policy in the sandbox, one container, median': { isWork: true },
    'event to etcd beyond the debounce, 100/s, p50': {},
    'event to etcd beyond the debounce, 100/s, p99': {},
    'containers made and removed, 8 callers, etcd paused, of the rate alone': { slack: 1.4, isLong: true },
    'volumes made and removed, 8 callers, etcd paused, of the rate alone': { slack: 1.4, isLong: true },
  },
} satisfies Record<string, Record<string, Figure>>;
