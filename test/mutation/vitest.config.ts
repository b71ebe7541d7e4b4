/** How test/mutate.ts runs the tests. It changes the sources only in memory. */
import { existsSync } from 'node:fs';
import { relative } from 'node:path';
import { defineConfig, type Plugin } from 'vitest/config';
import { DIRECTORY, ROUND } from './journal.js';
import { instrument } from './mutants.js';

const sources = new Set(process.env['MUTATED_FILES']?.split(' '));

const mutate: Plugin = {
  name: 'mutate',
  enforce: 'pre',
  configureVitest({ defineCacheKeyGenerator }) {
    defineCacheKeyGenerator(({ id }) => (sources.has(relative('.', id)) ? 'with mutants' : null));
  },
  transform(source, path) {
    const file = relative('.', path);
    return sources.has(file) ? { code: instrument(file, source).code, map: null } : null;
  },
};

export default defineConfig({
  plugins: [mutate],
  test: {
    include: ['test/{unit,contract,integration}/**/*.test.ts'],
    runner: 'test/mutation/runner.ts',
    expect: { poll: { timeout: 10_000 } },
    testTimeout: 90_000,
    // The first run may build the image. Later, a mutant can leave something for which a hook waits for ever.
    hookTimeout: existsSync(ROUND) ? 30_000 : 600_000,
    // Many mutants make a test wait for its timeout.
    maxWorkers: 6,
    isolate: false,
    fsModuleCachePath: `${DIRECTORY}/modules`,
    dangerouslyIgnoreUnhandledErrors: true,
  },
});
