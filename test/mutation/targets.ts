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
  'unit/volumes/service',
  'unit/volumes/storing',
  'unit/volumes/upkeep',
  'unit/volumes/using',
  'unit/volumes/idle',
  'unit/volumes/replaced-file',
  'unit/volumes/second-replica',
  'unit/volumes/shared-pool',
  'unit/moves/faults',
];

export const TARGETS: readonly Target[] = [
  {
    sources: [
      'volumes/using/{attach,fencing,plan}.ts',
      'volumes/storing/{admissions,arrivals,plan}.ts',
      'volumes/records/volume-records.ts',
      'volumes/service/removal.ts',
      'volumes/upkeep/{leftovers,orphaned-items}.ts',
    ],
    tests: VOLUME_TESTS,
  },
  { sources: ['moves/{departures,move,remains}.ts'], tests: ['unit/moves'] },
  { sources: ['imports/{import-kind,originals}.ts'], tests: ['unit/imports'] },
  { sources: ['snapshots/{attempt,rollback,rollback-replicas}.ts'], tests: ['unit/snapshots'] },
  { sources: ['failover/takeover/{decision,old-host}.ts'], tests: ['unit/failover'] },
  { sources: ['backups/watch/verification.ts'], tests: ['unit/backups/watch'] },
  {
    sources: [
      'dataplane/store/file/{generation,identity,move-marks,snapshot-files,trash}.ts',
      'dataplane/store/file/{clone,file-snapshots,file-transfers,incoming-files,rollback}.ts',
      'lib/files.ts',
    ],
    tests: [
      'unit/dataplane/store',
      'unit/lib/files',
      'contract/store.test.ts',
      'contract/snapshots.test.ts',
      'integration/durability',
      'integration/snapshot-files',
      'integration/transfer-files',
    ],
  },
];
