import { globSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { sectionsOf } from '../../../src/cli/explain.js';

const read = (file: string) => readFileSync(file, 'utf8');
const sections = sectionsOf(['docs/troubleshooting.md', 'docs/recovery.md'].map(read));
const code = globSync('src/**/*.ts')
  .flatMap((file) => read(file).split('\n'))
  .filter((line) => !/^\s*(\/\/|\/?\*)/.test(line))
  .join('\n');

it('has each topic that a message names', () => {
  const named = Array.from(code.matchAll(/openebs explain ([\w-]+)/g), ([, topic = '']) => topic);
  expect(named.length).toBeGreaterThan(4);
  expect(named.filter((topic) => !sections.has(topic))).toEqual([]);
});

it('is what messages name, because a host has no files of the documentation', () => {
  expect(code.split('\n').filter((line) => /\b[a-z-]+\.md\b/.test(line))).toEqual([]);
});

it('shows one section, without the targets of its links', () => {
  const text = sections.get('a-pool-is-in-memory');
  expect(text).toMatch(/^A pool is in memory\n\nA reboot/);
  expect(text).toContain('create one on a disk, and run');
  expect(text).not.toContain('A backing file was replaced');
});
