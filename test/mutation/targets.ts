/**
 * The code that deletes, formats, switches, fences or compares, and the tests that must notice a defect in
 * it. Each file of src/ is in a target or has an exception: unit/mutation.test.ts checks that.
 */
import { globSync } from 'node:fs';
import { join, matchesGlob } from 'node:path';

export interface Target {
  /** Folders of src/, with their subfolders. A subfolder can have a target of its own. */
  readonly folders: readonly string[];
  /** Beginnings of paths in test/. Each test must be able to run alone, and several times. */
  readonly tests: readonly string[];
}

export const TARGETS: readonly Target[] = [
  {
    folders: ['volumes'],
    tests: ['unit/volumes', 'unit/services/moves/faults', 'integration/volume-driver'],
  },
  {
    folders: ['operations'],
    tests: [
      'unit/operations',
      'unit/services/snapshots',
      'unit/services/imports',
      'unit/services/backups/restore',
    ],
  },
  { folders: ['services/snapshots'], tests: ['unit/services/snapshots'] },
  { folders: ['services/moves'], tests: ['unit/services/moves'] },
  { folders: ['services/projects'], tests: ['unit/services/projects'] },
  { folders: ['services/projects/protection'], tests: ['unit/services/projects/protection'] },
  {
    folders: ['services/imports'],
    tests: ['unit/services/imports', 'contract/services/imports', 'unit/services/projects/protection'],
  },
  { folders: ['services/copies'], tests: ['unit/services/copies'] },
  { folders: ['services/backups'], tests: ['unit/services/backups', 'integration/services/backups'] },
  {
    folders: ['services/backups/making'],
    tests: ['unit/services/backups/making', 'unit/services/backups/projects'],
  },
  {
    folders: ['services/backups/restore', 'services/backups/cli/restore'],
    tests: ['unit/services/backups/restore', 'unit/services/backups/cli'],
  },
  { folders: ['services/failover'], tests: ['unit/services/failover'] },
  { folders: ['services/replication'], tests: ['unit/services/replication'] },
  {
    folders: ['dataplane'],
    tests: ['unit/dataplane', 'contract/access', 'contract/targets', 'contract/snapshot', 'integration/ext4'],
  },
  {
    folders: ['dataplane/pools'],
    tests: [
      'unit/dataplane/pools',
      'contract/pool',
      'contract/snapshot',
      'integration/proposals',
      'integration/durability',
      'integration/pool-images',
      'integration/snapshot-files',
      'integration/transfer-files',
    ],
  },
  {
    folders: ['dataplane/user-files'],
    tests: ['unit/services/projects/definition/disk', 'unit/services/projects/definition/writable'],
  },
  { folders: ['dataplane/pools/ceph'], tests: ['unit/dataplane/pools/ceph', 'contract/ceph-pool'] },
  {
    folders: ['cluster'],
    tests: ['unit/cluster', 'contract/state', 'contract/etcd', 'integration/cluster-cli'],
  },
  { folders: ['app/background', 'app/startup'], tests: ['unit/app', 'unit/volumes/requests'] },
  { folders: ['cli'], tests: ['unit/cli', 'integration/cli', 'integration/cluster-cli'] },
  { folders: ['docker'], tests: ['unit/docker', 'unit/operations/suspensions', 'contract/engine'] },
  {
    folders: ['lib'],
    tests: [
      'unit/lib',
      'unit/services/backups/making/retention',
      'unit/services/snapshots/expiry',
      'integration/durability',
    ],
  },
  {
    folders: ['registrator/backends'],
    tests: ['unit/registrator/backends', 'contract/registry-backend'],
  },
];

export interface Exception {
  /** Patterns of files in src/. */
  readonly files: readonly string[];
  /** Why the run plants no defects there. */
  readonly reason: string;
}

export const EXCEPTIONS: readonly Exception[] = [
  {
    files: ['*.ts', 'app/*.ts', 'services/*.ts', 'services/*/{index,plugin}.ts', 'services/*/cli/index.ts'],
    reason: 'It starts and connects the parts. Only the tests on lab hosts run most of it.',
  },
  {
    files: ['admin/*.ts', 'admin/{messages,routes}/*'],
    reason: 'It passes requests on to the targets, which decide.',
  },
  {
    files: [
      'admin/status/*',
      'cli/{doctor,output,status}/*',
      'cli/dashboard/**',
      'services/*/{metrics,status}.ts',
      'services/*/cli/{dashboard.ts,dashboard/*}',
    ],
    reason: 'It shows the state. What a user changes from there goes through the targets.',
  },
  {
    files: ['cli/{command-line,commands}/*', 'services/*/cli/{commands.ts,commands/*}', 'config/**'],
    reason: 'It declares and parses commands, settings and options, and acts on nothing.',
  },
  {
    files: ['registrator/*.ts', 'registrator/{policies,standalone,traefik}/**'],
    reason: 'It computes what to publish. Only registrator/backends/ writes or deletes a key.',
  },
  {
    files: ['cluster/{discovery,inventory,notifications,scheduler}/*'],
    reason: 'It finds, lists, notifies or ranks hosts, and changes no data.',
  },
  {
    files: ['services/networks/**'],
    reason: 'It changes networks, which have no data and can be created again.',
  },
];

/** All source files. Their paths start in src/. */
export const SOURCES = globSync('**/*.{ts,tsx}', { cwd: join(import.meta.dirname, '../../src') }).sort();

export function isExcepted(source: string): boolean {
  return EXCEPTIONS.some(({ files }) => files.some((pattern) => matchesGlob(source, pattern)));
}

/** Returns the target of the innermost folder that has the file, also if the file has an exception. */
export function targetOf(source: string): Target | undefined {
  const around = TARGETS.flatMap((target) =>
    target.folders.filter((folder) => source.startsWith(`${folder}/`)).map((folder) => ({ folder, target })),
  );
  return around.toSorted((one, other) => other.folder.length - one.folder.length)[0]?.target;
}
