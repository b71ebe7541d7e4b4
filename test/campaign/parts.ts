/**
 * The parts that `make campaign` runs. On two processors, a part can take 40 minutes, and all of them take
 * several hours.
 */
import { globSync, readFileSync } from 'node:fs';

export interface Step {
  readonly name: string;
  /** Projects of Vitest (vitest.config.ts). Each has its test files in the folder of its name. */
  readonly projects: readonly string[];
  /** Parts of the paths of the test files. Default: all files of the projects. */
  readonly files?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /**
   * Version of Docker, for plugin/dev/engine-folder.sh. Default: the engine that is installed on this
   * machine.
   */
  readonly engine?: string;
}

export interface Part {
  readonly name: string;
  readonly steps: readonly Step[];
  /**
   * Beginnings of the paths of the files whose defects this part is meant to find: `make campaign
   * SINCE=commit` runs it if one of them has changed. Its tests, their helpers and `src/lib/` need no entry
   * (changes.ts).
   */
  readonly covers: readonly string[];
  /** The service whose tests these are. They are deleted with it. */
  readonly service?: string;
  /**
   * The part mostly waits: `make campaign` runs it in parallel with the others. One other part nearly fills
   * two processors: with three at once, etcd starts too late.
   */
  readonly isLight?: boolean;
}

/**
 * Each host saves the seconds of the import. The parts with other engines, and all tests that install the
 * plugin, still do it.
 */
const withImage = { LAB_OWN_IMAGE: 'imported' };

/** Runs all tests in a subfolder of this folder. */
const folder = (name: string, env: Step['env'] = {}): Step => ({
  name,
  projects: ['campaign'],
  files: [`test/campaign/${name}/`],
  env: { ...withImage, ...env },
});

const failover = (...names: string[]): Step => ({
  ...folder('failover'),
  files: names.map((name) => `failover/${name}.test`),
});

/**
 * Tests whose result can depend on the engine: how it installs, starts, stops and loses the plugin, its
 * containers and images.
 */
const engineTests = [
  ...['quick/volumes', 'install/archive', 'hosts/boot', 'hosts/seen-mounts', 'hosts/plugin-life'],
  ...[
    'install/registry',
    'install/upgrades',
    'hosts/data-directory',
    'hosts/digest',
    'hosts/canceled-start',
    'damage/taken-for-ended',
    'volumes/later-disks',
    'volumes/hidden-files',
    'registrator/registrator.test',
  ],
];

const engine = (version: string, args: string, env: Step['env'] = {}): Step => ({
  name: `Docker ${version} ${args}`,
  projects: ['campaign', 'quick'],
  files: engineTests,
  env: { ...env, EXHAUSTIVE: '1', LAB_ENGINE_ARGS: args },
  engine: version,
});

/**
 * Docker 29 stores images in containerd by default, and its first releases refuse API versions before 1.44.
 * DOCKER_API_VERSION is for the `docker` command of this machine, which may be older.
 */
const likeDocker29 = { DOCKER_MIN_API_VERSION: '1.44', DOCKER_API_VERSION: '1.44' };

const newEngine = engine('28.5', '--feature=containerd-snapshotter=true', likeDocker29);

/** The short form of a bench only checks that no figure is missing. */
const shortBench = (name: string): Step => ({
  name: `short bench of ${name}`,
  projects: ['bench'],
  files: [`bench/${name}.bench`],
  env: { BENCH: 'short' },
});

/**
 * The oldest Ceph that the client must work with, for the tests that depend on its version. All others use
 * version 20.
 */
const oldCeph: Step = {
  name: 'Ceph 16',
  projects: ['campaign'],
  files: ['ceph/client', 'ceph/one-writer', 'ceph/pools', 'ceph/pool-contract'],
  env: { ...withImage, LAB_CEPH: '16' },
};

/** Many runs of the random tests. The output names the seed that repeats a run. */
const longRuns = {
  ADOPTION_RUNS: '300',
  HISTORY_RUNS: '3000',
  PROPOSAL_RUNS: '6000',
  STATE_KILLS: '50',
};

/** Runs all cases of the test files of which `make test` runs only a sample (support/exhaustive.ts). */
const allCases = (...projects: string[]): Step => ({
  name: 'all cases',
  projects,
  files: globSync(projects.map((project) => `test/${project}/**/*.test.ts`)).filter((file) =>
    /support\/exhaustive\.js';$/m.test(readFileSync(file, 'utf8')),
  ),
  env: { EXHAUSTIVE: '1' },
});

/** Other input in each run. The names of the tests contain the seed. */
const longFuzzing = {
  EXHAUSTIVE: '1',
  FUZZ_TIMES: '100',
  FUZZ_SEED: String(Date.now()),
};

/** What depends on how the engine starts and stops the plugin and its containers. */
const onEngine = [
  'src/main.ts',
  'src/app/startup/',
  'src/docker/',
  'src/dataplane/mounts/',
  'src/dataplane/roles/',
  'src/cli/install/',
  'plugin/dev/engine-folder.sh',
];

const ofCeph = [
  'src/dataplane/pools/ceph/',
  'src/dataplane/access/rbd-access.ts',
  'src/docker/ceph-image.ts',
  'plugin/build/ceph.sh',
  'plugin/build/base/ceph',
  'plugin/dev/ceph-folder.sh',
  'plugin/roles/CephClient.pm',
  'plugin/roles/Rbd',
  'plugin/roles/lock.c',
  'plugin/roles/mon.c',
  'plugin/roles/queue.c',
  'plugin/roles/reopen.c',
  'plugin/roles/full.c',
];

const ofFailover = ['src/services/failover/', 'src/cluster/inventory/'];

/** A change of these files can break any part. */
export const coveredByAll = ['config.json', 'package-lock.json', 'test/vitest.config.ts'];

/** `make test` shows all defects of these files, or they are not run. */
export const coveredByNone = [
  'src/GLOSSARY.md',
  'src/GUARDS.md',
  'src/STORED.md',
  'src/THREATS.md',
  'src/README.md',
  'src/context.ts',
  'src/errors.ts',
  'src/log.ts',
  'plugin/README.md',
  'plugin/dev/campaign.sh',
  'plugin/dev/check.sh',
  'plugin/dev/engine.sh',
  'plugin/dev/lint-messages.js',
  'plugin/dev/lint-rules.js',
  'plugin/dev/perlcriticrc',
  'plugin/dev/setup.sh',
  'plugin/dev/test.sh',
  'plugin/dev/tsconfig.json',
  'plugin/dev/up.sh',
];

export const parts: readonly Part[] = [
  {
    name: 'crashes',
    covers: [
      'src/volumes/',
      'src/operations/',
      'src/dataplane/access/',
      'src/dataplane/file-systems/',
      'src/dataplane/mounts/',
      'src/dataplane/roles/',
      'src/dataplane/vsm/',
    ],
    isLight: true,
    steps: [folder('crashes', { CRASH_POINTS: 'all', CRASH_SECONDS: '60' })],
  },
  // Its tests mostly wait for connections that are silent or slow.
  {
    name: 'cluster-api',
    covers: [
      'src/cluster/docker-api/',
      'src/cluster/engines/',
      'src/cluster/inventory/',
      'src/cluster/link/',
      'docs/docker-api.md',
    ],
    isLight: true,
    steps: [folder('cluster-api')],
  },
  // The other parts use the engine of this machine: 20.10 on Debian 12.
  {
    name: 'new-engine',
    covers: [...onEngine, 'src/cluster/docker-api/'],
    steps: [
      {
        ...newEngine,
        files: [
          ...engineTests,
          'cluster-api/clients',
          'cluster-api/one-engine',
          'copies/clone',
          'undo/attributes',
          'undo/built',
          'undo/compose-features',
          'undo/engine',
          'undo/update-race',
          'ceph/registry',
          'networks/network',
        ],
      },
    ],
  },
  { name: 'live-restore', covers: [...onEngine], steps: [engine('26.1', '--live-restore')] },
  {
    name: 'arm64',
    covers: ['plugin/build/', 'plugin/lib.sh', 'plugin/roles/', 'plugin/dev/machine-folder.sh'],
    steps: [folder('arm64')],
  },
  {
    name: 'systemd',
    covers: [
      ...onEngine,
      'src/volumes/paths/',
      'src/volumes/waiting/',
      'src/cli/dashboard/service.ts',
      'plugin/roles/',
      'plugin/build/base/systemd-machine.sh',
      'plugin/dev/machine-folder.sh',
    ],
    steps: [folder('systemd')],
  },
  {
    name: 'backups',
    service: 'backups',
    covers: [
      'src/services/backups/',
      'src/services/snapshots/',
      'src/operations/',
      'src/dataplane/jobs/',
      'plugin/roles/BackupFiles.pm',
      'plugin/roles/Job.pm',
      'docs/restore.md',
      'docs/ransomware.md',
    ],
    steps: [folder('backups')],
  },
  {
    name: 'bench',
    covers: ['test/bench/', 'plugin/dev/bench.sh'],
    steps: [
      'backups',
      'cluster-api',
      'commands',
      'copy',
      'counts',
      'disk',
      'idle',
      'main',
      'placement',
      'projects',
      'protect',
      'registrator',
      'snapshots',
      'transfer',
    ].map(shortBench),
  },
  {
    name: 'ceph',
    covers: [...ofCeph, 'src/dataplane/pools/', 'src/volumes/pools/'],
    steps: [folder('ceph'), shortBench('ceph')],
  },
  { name: 'old-ceph', covers: [...ofCeph], steps: [oldCeph] },
  {
    name: 'cluster',
    covers: [
      'src/cluster/',
      'src/app/background/',
      'src/volumes/',
      'src/dataplane/access/',
      'src/dataplane/vsm/',
      'src/cli/cluster/',
      'plugin/roles/',
    ],
    steps: [folder('cluster')],
  },
  {
    name: 'damage',
    covers: ['src/volumes/', 'src/dataplane/', 'src/cluster/state/', 'src/app/startup/', 'plugin/roles/'],
    steps: [folder('damage')],
  },
  {
    name: 'dashboard',
    covers: ['src/cli/dashboard/', 'src/admin/', 'docs/monitoring.md', 'docs/tutorial.md'],
    steps: [folder('dashboard'), shortBench('comparison')],
  },
  {
    name: 'failover',
    service: 'failover',
    covers: [...ofFailover, 'src/services/projects/', 'src/operations/'],
    steps: [failover('ceph', 'standby', 'stored', 'traps')],
  },
  {
    name: 'fifty',
    service: 'failover',
    covers: [...ofFailover],
    steps: [failover('fifty'), shortBench('failover')],
  },
  {
    name: 'hosts',
    covers: [
      ...onEngine,
      'src/app/',
      'src/config/',
      'src/cli/',
      'src/cli-main.ts',
      'src/admin/',
      'src/cluster/state/',
      'src/volumes/driver/',
      'src/volumes/records/',
      'plugin/dev/down.sh',
      'docs/install.md',
      'docs/recovery.md',
    ],
    steps: [folder('hosts')],
  },
  {
    name: 'install',
    covers: [
      'src/cli/install/',
      'src/app/startup/',
      'src/main.ts',
      'src/docker/own-image.ts',
      'plugin/build/',
      'plugin/release/',
    ],
    steps: [folder('install')],
  },
  {
    name: 'members',
    covers: [
      'src/cluster/certificates/',
      'src/cluster/join/',
      'src/cluster/members/',
      'src/cluster/requests/',
      'src/cluster/rotation/',
      'src/cluster/state/',
      'src/cluster/trust/',
      'src/cluster/own-cluster.ts',
      'src/cluster/teardown',
      'src/cluster/transition.ts',
      'plugin/roles/EtcdMember.pm',
      'plugin/roles/gate.c',
    ],
    steps: [folder('members'), shortBench('cluster')],
  },
  {
    name: 'monitoring',
    covers: [
      'src/registrator/metric',
      'src/registrator/cluster-metrics.ts',
      'src/admin/status/',
      'src/app/notifier.ts',
      'src/cluster/notifications/',
      'src/registrator/public-events.ts',
      'src/registrator/policies/built-in/',
      'src/docker/start-errors.ts',
      'docs/monitoring.md',
      'src/app/background/metrics-port.ts',
      'src/services/backups/metrics.ts',
      'src/services/failover/metrics.ts',
      'src/services/snapshots/metrics.ts',
      'docs/examples/',
    ],
    steps: [folder('monitoring')],
  },
  {
    name: 'moves',
    covers: [
      'src/services/moves/',
      'src/services/imports/',
      'src/services/projects/',
      'src/operations/',
      'src/volumes/storing/',
      'src/dataplane/pools/file/',
      'plugin/roles/send.c',
      'plugin/roles/receive.c',
      'docs/volumes.md',
    ],
    steps: [folder('moves')],
  },
  {
    name: 'networks',
    service: 'networks',
    covers: [
      'src/services/networks/',
      'src/services/failover/',
      'src/docker/swarm-control.ts',
      'docs/networks.md',
      'docs/failover.md',
      'docs/examples/edge-',
      'src/services/replication/witness.ts',
      'src/dataplane/network-namespace.ts',
    ],
    steps: [folder('networks')],
  },
  {
    name: 'pages',
    covers: ['docs/', 'src/cli/', 'plugin/dev/demo'],
    steps: [folder('pages')],
  },
  {
    name: 'protection',
    service: 'backups',
    covers: [
      'src/services/projects/',
      'src/services/imports/',
      'src/services/backups/',
      'src/dataplane/user-files/',
      'src/dataplane/mounts/',
      'src/volumes/paths/',
      'src/docker/own-files.ts',
      'src/docker/image-files.ts',
      'src/docker/tar-reader.ts',
      'plugin/roles/path-mount.c',
      'plugin/roles/Job.pm',
      'plugin/roles/Scan.pm',
      'plugin/roles/SparseFiles.pm',
      'docs/protect.md',
    ],
    steps: [folder('protection')],
  },
  {
    name: 'copies',
    service: 'backups',
    covers: [
      'src/services/copies/',
      'src/services/backups/projects/',
      'plugin/roles/Ports.pm',
      'docs/copies.md',
    ],
    steps: [folder('copies'), shortBench('project-clone')],
  },
  {
    name: 'release',
    covers: ['plugin/build/', 'plugin/release/', '.github/workflows/'],
    isLight: true,
    steps: [folder('release')],
  },
  {
    name: 'replication',
    service: 'replication',
    covers: [
      ...ofCeph,
      'src/services/replication/',
      'plugin/roles/CephDaemon.pm',
      'docs/ceph.md',
      'docs/recovery.md',
    ],
    steps: [
      folder('replication'),
      {
        name: 'the snapshots of updates',
        projects: ['campaign'],
        files: ['undo/update-race'],
        env: { ...withImage, POOL: 'safe', UPDATES: '5' },
      },
      shortBench('replication'),
    ],
  },
  {
    name: 'services',
    covers: ['src/services/', 'plugin/dev/without-service.sh'],
    steps: [folder('services')],
  },
  {
    name: 'sleep',
    covers: [
      'src/dataplane/vsm/',
      'src/volumes/converge/',
      'src/volumes/storing/',
      'src/volumes/upkeep/',
      'plugin/roles/Target.pm',
    ],
    steps: [folder('sleep')],
  },
  {
    name: 'undo',
    covers: [
      'src/services/snapshots/',
      'src/services/projects/',
      'src/operations/',
      'src/dataplane/pools/',
      'src/volumes/pools/',
      'src/volumes/space/',
      'plugin/roles/',
      'docs/undo.md',
    ],
    steps: [
      folder('undo'),
      {
        name: 'the snapshots of updates with 20 volumes, on a busy host',
        projects: ['campaign'],
        files: ['undo/update-race'],
        env: { ...withImage, VOLUMES: '20', BUSY: '2' },
      },
      shortBench('postgres'),
    ],
  },
  {
    name: 'busy',
    covers: ['src/services/projects/updates/', 'src/services/snapshots/'],
    steps: [folder('busy')],
  },
  // From each commit in `releasedCommits` of support/released.ts.
  {
    name: 'upgrade',
    covers: [
      'src/app/startup/',
      'src/cluster/state/',
      'src/dataplane/pools/',
      'src/operations/',
      'src/services/',
      'src/volumes/records/',
      'plugin/roles/',
      'plugin/dev/previous-plugin.sh',
      'docs/install.md',
    ],
    steps: [folder('upgrade')],
  },
  // User-Mode Linux is slow and has one processor: beside other tests, its etcd does not answer in time.
  {
    name: 'volumes',
    covers: [
      'src/volumes/',
      'src/dataplane/',
      'src/config/volume-options/',
      'plugin/roles/',
      'docs/volumes.md',
      'docs/pools.md',
    ],
    steps: [folder('volumes'), folder('own-kernel')],
  },
  { name: 'waiting', covers: ['src/volumes/waiting/', 'src/volumes/using/'], steps: [folder('waiting')] },
  {
    name: 'registrator',
    covers: [
      'src/registrator/',
      'src/docker/',
      'plugin/build/registrator.sh',
      'plugin/build/base/registrator.sh',
      'docs/proxies.md',
      'docs/examples/',
    ],
    steps: [folder('registrator', { REGISTRATOR_KILLS: '60' })],
  },
  {
    name: 'exhaustive',
    covers: [
      'src/admin/status/',
      'src/operations/',
      'src/volumes/',
      'src/services/',
      'src/cluster/certificates/',
      'src/cluster/members/',
      'src/cluster/rotation/',
      'src/dataplane/pools/file/',
      'src/registrator/backends/etcd/',
      'src/registrator/policies/',
      'test/fuzz/',
    ],
    steps: [allCases('unit', 'contract', 'integration')],
  },
  {
    name: 'further',
    covers: ['src/dataplane/', 'src/volumes/', 'src/services/', 'plugin/build/', 'plugin/roles/'],
    steps: [allCases('quick')],
  },
  // Needs both processors, so it comes last.
  {
    name: 'chance',
    covers: ['src/registrator/', 'src/cluster/state/', 'src/volumes/', 'plugin/roles/', 'test/fuzz/'],
    steps: [
      { name: 'histories', projects: ['unit'], files: ['history.test', 'etcd/model'], env: longRuns },
      { name: 'kills', projects: ['contract'], files: ['local-state-crash'], env: longRuns },
      { name: 'fuzz', projects: ['integration'], files: ['fuzz.test'], env: longFuzzing },
      {
        name: 'conformance',
        projects: ['campaign'],
        files: ['own-conformance'],
        env: { CONFORMANCE_VOLUMES: '1000' },
      },
      { name: 'soak', projects: ['soak'], env: { MINUTES: process.env['MINUTES'] ?? '4' } },
    ],
  },
];
