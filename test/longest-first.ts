import { BaseSequencer, type TestSpecification } from 'vitest/node';

/**
 * The files of `make test` that take longest, in the order in which they start. In a new checkout Vitest knows no durations and
 * starts the largest files first, so a short file with long tests would run alone at the end.
 */
const LONGEST = [
  // These mostly wait, while the build and the checks need the processors.
  'contract/registry-backend.test.ts',
  'integration/standalone.test.ts',
  'integration/own-conformance.test.ts',
  'contract/etcd-leases.test.ts',
  'unit/registrator/restart.test.ts',
  'integration/claims.test.ts',
  'contract/etcd-faults.test.ts',
  'unit/volumes/requests/creation.test.ts',
  'unit/volumes/crash-model.test.ts',
  'unit/services/projects/project-service.test.ts',
  // The first ones do not need the engine data with the plugin (support/lab-seed.ts), so few wait while it is made.
  'quick/install.test.ts',
  'quick/registry.test.ts',
  'quick/cluster-api.test.ts',
  'quick/ceph.test.ts',
  'quick/access.test.ts',
  'quick/cluster.test.ts',
  'quick/volumes.test.ts',
  'quick/snapshots.test.ts',
  'quick/data.test.ts',
  'quick/cli.test.ts',
];

function rankOf({ moduleId }: TestSpecification): number {
  const rank = LONGEST.findIndex((file) => moduleId.endsWith(`/test/${file}`));
  return rank === -1 ? LONGEST.length : rank;
}

/** Starts the files that take longest first, and the others in Vitest's order. */
export class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return (await super.sort(files)).toSorted((one, other) => rankOf(one) - rankOf(other));
  }
}
