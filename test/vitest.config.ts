import { defineConfig } from 'vitest/config';
import { LongestFirst } from './longest-first.js';

/** Options of the tests that start lab hosts. */
const hosts = {
  testTimeout: 900_000,
  hookTimeout: 600_000,
  // Failed expectations show more of a command's output.
  chaiConfig: { truncateThreshold: 1000 },
};

/**
 * The projects of `make test` share one pool, so they need the same number of workers. Their tests wait half
 * of the time, so it is twice the processors of a small machine. More would only load the same modules again.
 */
const maxWorkers = 4;

/** With isolation, each file would spend a second of processor time on loading the same modules again. */
const withoutHosts = {
  maxWorkers,
  isolate: false,
  // The longest ones compute for 15 s, and for much longer on a busy machine.
  testTimeout: 90_000,
  hookTimeout: 60_000,
};

// One project for each kind of test: see test/README.md.
export default defineConfig({
  test: {
    // Vitest's default of 1 s is too short on a busy machine.
    expect: { poll: { timeout: 10_000 } },
    sequence: { sequencer: LongestFirst },
    // Only `make coverage` turns it on, because it makes the tests slower.
    coverage: {
      provider: 'v8',
      include: ['src/**/*.ts'],
      reporter: ['json-summary', 'html'],
      reportsDirectory: 'build/coverage',
    },
    projects: [
      {
        test: {
          ...withoutHosts,
          name: 'unit',
          include: ['test/unit/**/*.test.ts'],
          setupFiles: process.env['RECORD_SAMPLES'] === undefined ? [] : ['test/formats/record-writes.ts'],
        },
      },
      {
        test: {
          ...withoutHosts,
          name: 'contract',
          include: ['test/contract/**/*.test.ts'],
        },
      },
      {
        test: {
          ...withoutHosts,
          name: 'integration',
          include: ['test/integration/**/*.test.ts'],
        },
      },
      {
        test: {
          ...hosts,
          name: 'quick',
          include: ['test/quick/**/*.test.ts'],
          // The import of the plugin's image takes a tenth of the time. `make up` covers it, and so does
          // the campaign.
          env: { LAB_OWN_IMAGE: 'imported' },
          setupFiles: ['test/support/wait-for-build.ts'],
          maxWorkers,
        },
      },
      {
        test: {
          ...hosts,
          name: 'campaign',
          include: ['test/campaign/**/*.test.ts'],
          maxWorkers: 3,
          // Vitest requires different group orders for projects with different numbers of workers, and runs
          // them in sequence.
          sequence: { groupOrder: 1 },
        },
      },
      // Runs one file at a time, because load distorts the measured times.
      {
        test: {
          ...hosts,
          name: 'bench',
          include: ['test/bench/**/*.bench.ts'],
          // The disk of a lab host ignores flushes, and is a second layer below the volumes.
          env: { LAB_DISK: 'machine', LAB_OWN_IMAGE: 'imported' },
          testTimeout: 600_000,
          fileParallelism: false,
        },
      },
      { test: { ...hosts, name: 'soak', include: ['test/soak/**/*.soak.ts'], testTimeout: 0 } },
    ],
  },
});
