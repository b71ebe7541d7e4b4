/** The parts that `make campaign` runs. On two processors, a part can take 40 minutes, and all of them take several hours. */
export interface Step {
  readonly name: string;
  /** Projects of Vitest (vitest.config.ts). Each has its test files in the folder of its name. */
  readonly projects: readonly string[];
  /** Parts of the paths of the test files. Default: all files of the projects. */
  readonly files?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** Version of Docker, for plugin/dev/engine-folder.sh. Default: the engine that is installed on this machine. */
  readonly engine?: string;
  /** Commit of the version from which the upgrade test starts, for plugin/dev/previous-plugin.sh. */
  readonly previous?: string;
}

export interface Part {
  readonly name: string;
  readonly steps: readonly Step[];
  /**
   * The part mostly waits: `make campaign` runs it in parallel with the others. One other part nearly fills two processors: with
   * three at once, tests failed because etcd started too late.
   */
  readonly isLight?: boolean;
}

/** Each host saves the seconds of the import. The parts with other engines, and all tests that install the plugin, still do it. */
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
 * Tests whose result can depend on the engine: how it installs, starts, stops and loses the plugin, its containers and images.
 */
const engineTests = [
  ...['quick/volumes', 'quick/install', 'hosts/boot', 'hosts/seen-mounts', 'hosts/plugin-life'],
  ...[
    'quick/registry',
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
  env: { ...env, LAB_ENGINE_ARGS: args },
  engine: version,
});

/**
 * Docker 29 stores images in containerd by default, and its first releases refuse API versions before 1.44. DOCKER_API_VERSION is for
 * the `docker` command of this machine, which may be older.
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

/** The oldest Ceph that the client must work with, for the tests that depend on its version. All others use version 20. */
const oldCeph: Step = {
  name: 'Ceph 16',
  projects: ['campaign'],
  files: ['ceph/client', 'ceph/one-writer', 'ceph/pools', 'ceph/pool-contract'],
  env: { ...withImage, LAB_CEPH: '16' },
};

/** Many runs of the random tests. The output names the seed that repeats a run. */
const longRuns = {
  HISTORY_RUNS: '3000',
  CLAIM_RUNS: '6000',
  STATE_KILLS: '50',
};

/** Other input in each run. The names of the tests contain the seed. */
const longFuzzing = {
  FUZZ_TIMES: '100',
  FUZZ_SEED: String(Date.now()),
};

export const parts: readonly Part[] = [
  {
    name: 'crashes',
    isLight: true,
    steps: [folder('crashes', { CRASH_POINTS: 'all', CRASH_SECONDS: '60' })],
  },
  // Its tests mostly wait for connections that are silent or slow.
  { name: 'cluster-api', isLight: true, steps: [folder('cluster-api')] },
  // The other parts use the engine of this machine: 20.10 on Debian 12.
  {
    name: 'new-engine',
    steps: [
      {
        ...newEngine,
        files: [
          ...engineTests,
          'cluster-api/clients',
          'cluster-api/one-engine',
          'undo/built',
          'undo/engine',
          'ceph/registry',
        ],
      },
    ],
  },
  { name: 'live-restore', steps: [engine('26.1', '--live-restore')] },
  { name: 'arm64', steps: [folder('arm64')] },
  { name: 'backups', steps: [folder('backups')] },
  {
    name: 'bench',
    steps: [
      'cluster-api',
      'copy',
      'disk',
      'idle',
      'main',
      'placement',
      'registrator',
      'snapshots',
      'transfer',
    ].map(shortBench),
  },
  { name: 'ceph', steps: [folder('ceph'), shortBench('ceph')] },
  { name: 'old-ceph', steps: [oldCeph] },
  { name: 'cluster', steps: [folder('cluster')] },
  { name: 'damage', steps: [folder('damage')] },
  { name: 'dashboard', steps: [folder('dashboard'), shortBench('comparison')] },
  { name: 'failover', steps: [failover('ceph', 'standby', 'stored', 'traps')] },
  { name: 'fifty', steps: [failover('fifty'), shortBench('failover')] },
  { name: 'hosts', steps: [{ ...folder('hosts'), previous: 'feb00f28' }] },
  { name: 'members', steps: [folder('members'), shortBench('cluster')] },
  { name: 'monitoring', steps: [folder('monitoring')] },
  { name: 'moves', steps: [folder('moves')] },
  { name: 'release', isLight: true, steps: [folder('release')] },
  { name: 'services', steps: [folder('services')] },
  { name: 'sleep', steps: [folder('sleep')] },
  { name: 'undo', steps: [folder('undo'), shortBench('postgres')] },
  // User-Mode Linux is slow and has one processor: beside other tests, its etcd did not answer in time.
  { name: 'volumes', steps: [folder('volumes'), folder('own-kernel')] },
  { name: 'waiting', steps: [folder('waiting')] },
  { name: 'registrator', steps: [folder('registrator', { REGISTRATOR_KILLS: '60' })] },
  // Needs both processors, so it comes last.
  {
    name: 'chance',
    steps: [
      { name: 'histories', projects: ['unit'], files: ['history.test', 'etcd/model'], env: longRuns },
      { name: 'kills', projects: ['contract'], files: ['local-state-crash'], env: longRuns },
      { name: 'fuzz', projects: ['integration'], files: ['fuzz.test'], env: longFuzzing },
      {
        name: 'conformance',
        projects: ['integration'],
        files: ['own-conformance'],
        env: { CONFORMANCE_VOLUMES: '1000' },
      },
      { name: 'soak', projects: ['soak'], env: { MINUTES: process.env['MINUTES'] ?? '4' } },
    ],
  },
];
