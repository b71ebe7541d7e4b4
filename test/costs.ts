/**
 * Prints how end-to-end tests spend their time. Each test file has one line with the number of started hosts,
 * enabled plugins, programs and so on, and their seconds. The columns overlap, because a wait also runs
 * programs.
 *
 * Node runs this file directly: node test/costs.ts [FOLDER] [FILES]
 * FILES is the number of files to print, the slowest first (default 15).
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import type { Costs } from './support/costs.ts';

const [folder = 'build/reports/costs', most = '15'] = process.argv.slice(2);
const kinds = ['hosts', 'engines', 'plugins', 'docker', 'programs', 'waits'] as const;
const all = (existsSync(folder) ? readdirSync(folder) : []).flatMap((name) =>
  Object.entries(JSON.parse(readFileSync(join(folder, name), 'utf8')) as Costs),
);
const secondsOf = (cost: Costs[string]) => Object.values(cost).reduce((sum, { seconds }) => sum + seconds, 0);
console.log(['file', ...kinds].map((text, column) => text.padEnd(column === 0 ? 32 : 13)).join(''));
for (const [file, cost] of all
  .toSorted(([, one], [, other]) => secondsOf(other) - secondsOf(one))
  .slice(0, Number(most))) {
  const cells = kinds.map((kind) => {
    const { times = 0, seconds = 0 } = cost[kind] ?? {};
    return times === 0 ? '-' : `${String(times)}x ${seconds.toFixed(0)} s`;
  });
  console.log([basename(file, '.test.ts').padEnd(32), ...cells.map((text) => text.padEnd(13))].join(''));
}
