import { BaseSequencer, type TestSpecification } from 'vitest/node';

/**
 * The order of the projects in `make test`. The tests with real servers come first: they mostly wait, while
 * the lint needs the processors, and lab hosts would delay their leases. The many short unit tests fill the
 * workers while the last hosts run.
 */
const PROJECTS = ['integration', 'contract', 'quick', 'unit'];

/**
 * The files of `make test` that take longest in their projects. In a new checkout Vitest knows no durations
 * and starts the largest files first, so a short file with long tests would run alone at the end.
 */
const LONGEST = [
  'integration/proposals.test.ts',
  'integration/hanging-disk.test.ts',
  'contract/registry-backend.test.ts',
  'contract/etcd-faults.test.ts',
  // This one does not need the engine data with the plugin (support/lab-seed.ts), so it runs while that is
  // made.
  'quick/access.test.ts',
  'quick/cluster.test.ts',
  'quick/protection.test.ts',
  'quick/volumes.test.ts',
  'quick/snapshots.test.ts',
  'quick/data.test.ts',
  'quick/cli.test.ts',
  // It starts many programs, which is faster while its worker is small.
  'unit/dataplane/pools/identity.test.ts',
  // Files that wait for real timers alternate with those that compute, so that no processor is idle.
  'unit/dataplane/roles/role-container.test.ts',
  'unit/remedies.test.ts',
  'unit/cluster/docker-api/lookup.test.ts',
  'unit/services/projects/project-service.test.ts',
  'unit/cluster/engines/engines.test.ts',
  'unit/services/copies/update.test.ts',
  'unit/volumes/requests/local-service.test.ts',
  'unit/services/backups/projects/repositories.test.ts',
  'unit/registrator/restart.test.ts',
  'unit/services/projects/move.test.ts',
  'unit/operations/resize.test.ts',
  'unit/operations/interruptions.test.ts',
  'unit/services/projects/losses.test.ts',
  'unit/cluster/discovery/multicast.test.ts',
  'unit/services/projects/protection/protection.test.ts',
  'unit/lib/overload.test.ts',
  'unit/services/copies/copies.test.ts',
  'unit/registrator/policies/sandbox.test.ts',
  'unit/services/projects/protection/originals.test.ts',
  'unit/services/imports/import.test.ts',
];

function rankOf({ moduleId }: TestSpecification): number {
  const rank = LONGEST.findIndex((file) => moduleId.endsWith(`/test/${file}`));
  return rank === -1 ? LONGEST.length : rank;
}

/**
 * Starts the files of each project together, because only these can share a worker, and its longest ones
 * first.
 */
export class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const placeOf = ({ project }: TestSpecification) => PROJECTS.indexOf(project.name);
    return (await super.sort(files)).toSorted(
      (one, other) => placeOf(one) - placeOf(other) || rankOf(one) - rankOf(other),
    );
  }
}
