/** The code that deletes, switches, fences or compares, and the tests that must notice a defect in it. */

export interface Target {
  /** Patterns of files in src/. */
  readonly sources: readonly string[];
  /** Files or folders in test/. Each test must be able to run alone, and several times. */
  readonly tests: readonly string[];
}

const VOLUME_TESTS = [
  'unit/volumes/converge',
  'unit/volumes/records',
  'unit/volumes/requests',
  'unit/volumes/storing',
  'unit/volumes/upkeep',
  'unit/volumes/using',
  'unit/volumes/idle',
  'unit/volumes/replaced-file',
  'unit/volumes/second-replica',
  'unit/volumes/shared-pool',
  'unit/services/moves/faults',
];

export const TARGETS: readonly Target[] = [
  {
    sources: [
      'volumes/using/{attach,fencing,plan}.ts',
      'volumes/storing/{admissions,cutover,plan}.ts',
      'volumes/records/volume-records.ts',
      'volumes/requests/removal.ts',
      'volumes/upkeep/{leftovers,orphaned-items}.ts',
    ],
    tests: VOLUME_TESTS,
  },
  {
    sources: ['volumes/trash/{demand,expiry,purges,tidying,trash,trash-service}.ts'],
    tests: ['unit/volumes/trash', 'unit/volumes/shared-pool', 'unit/volumes/space/balloons'],
  },
  { sources: ['services/moves/{leftovers,move,sender}.ts'], tests: ['unit/services/moves'] },
  { sources: ['services/imports/{import-kind,originals}.ts'], tests: ['unit/services/imports'] },
  {
    sources: ['services/snapshots/{attempt,rollback,schedules}.ts', 'operations/rollback-replicas.ts'],
    tests: ['unit/services/snapshots', 'unit/operations/rollback-replicas'],
  },
  {
    sources: ['services/failover/takeover/{decision,handover,old-host}.ts'],
    tests: ['unit/services/failover'],
  },
  { sources: ['services/backups/watch/verification.ts'], tests: ['unit/services/backups/watch'] },
  {
    sources: [
      'services/backups/making/retention.ts',
      'services/backups/repositories/integrity.ts',
      'services/backups/cli/repair.ts',
    ],
    tests: ['unit/services/backups/making', 'unit/services/backups/integrity'],
  },
  { sources: ['services/backups/restore/choice.ts'], tests: ['unit/services/backups/restore'] },
  {
    sources: ['services/backups/restic/allowed-repositories.ts'],
    tests: ['unit/services/backups/restic', 'integration/services/backups/repositories'],
  },
  {
    sources: ['lib/sharp-drops.ts'],
    tests: ['unit/lib/sharp-drops', 'unit/services/backups/making/retention'],
  },
  { sources: ['services/projects/{retention,volume-names}.ts'], tests: ['unit/services/projects'] },
  { sources: ['operations/suspension/{removals,suspension,suspensions}.ts'], tests: ['unit/operations'] },
  { sources: ['operations/local-requests.ts'], tests: ['unit/operations'] },
  { sources: ['dataplane/pools/file/disks/image-identity.ts'], tests: ['integration/pool-images'] },
  {
    sources: [
      'dataplane/pools/file/{generation,identity,move-marks,snapshot-files,trash}.ts',
      'dataplane/pools/file/{clone,file-snapshots,file-transfers,incoming-files,rollback}.ts',
      'lib/files.ts',
    ],
    tests: [
      'unit/dataplane/pools',
      'unit/lib/files',
      'contract/pool.test.ts',
      'contract/snapshots.test.ts',
      'integration/durability',
      'integration/snapshot-files',
      'integration/transfer-files',
    ],
  },
];
