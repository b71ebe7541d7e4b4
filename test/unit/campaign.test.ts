import { globSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { parts } from '../campaign/parts.js';

const top = join(import.meta.dirname, '../..');
const all = globSync('test/*/**/*.{test,soak,bench}.ts', { cwd: top });
const steps = parts.flatMap((part) => part.steps.map((step) => ({ ...step, part: part.name })));
const selected = steps.flatMap(({ part, projects, files = [''] }) =>
  files.map((word) => ({
    what: `${part}: ${projects.join(', ')} ${word}`,
    found: all.filter(
      (file) => file.includes(word) && projects.some((project) => file.startsWith(`test/${project}/`)),
    ),
  })),
);

it.each(selected)('the campaign finds test files for $what', ({ found }) => {
  expect(found).not.toEqual([]);
});

it('the campaign runs every test file in its folder, and every bench', () => {
  const found = new Set(selected.flatMap((step) => step.found));
  expect(all.filter((file) => /^test\/(campaign|bench)\//.test(file) && !found.has(file))).toEqual([]);
});
