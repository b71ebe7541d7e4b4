/** Prints the figures of the last `make bench`, the worst verdicts last, where the reader's eye is. */
import { readdirSync, readFileSync } from 'node:fs';
import { table } from '../../src/cli/output/table.js';
import { FOLDER, hasLongFigures, type Row } from './table.js';

const rows = readdirSync(FOLDER)
  .filter((file) => file.endsWith('.json'))
  .flatMap((file) => JSON.parse(readFileSync(`${FOLDER}/${file}`, 'utf8')) as Row[]);

/** JSON has null for what is not a number. */
const round = (value: number | null) =>
  value === null ? '-' : value >= 100 ? value.toFixed(0) : value.toPrecision(3);

for (const verdict of ['ok', 'goal missed', 'EMPTY', 'LIMIT BROKEN'] as const) {
  const cells = rows
    .filter((row) => row.verdict === verdict)
    .map(({ name, value, unit, goal, limit, yardstick }) => [
      name,
      `${round(value)} ${unit}`,
      round(goal),
      round(limit),
      yardstick,
    ]);
  if (cells.length === 0) continue;
  console.log(`== ${verdict}: ${String(cells.length)} of ${String(rows.length)}`);
  console.log(table(['FIGURE', 'MEASURED', 'GOAL', 'LIMIT', 'THE GOAL IS'], cells));
  for (const { cause, name } of rows.filter((row) => row.verdict === verdict))
    if (verdict === 'goal missed') console.log(`${name}: ${cause ?? 'the cause is not known'}`);
}
const slowness = Math.max(...rows.map((row) => row.slowness));
if (slowness >= 1.1)
  console.log(
    `This machine was up to ${slowness.toFixed(1)} times slower than the one of the limits. The limits of fixed times and of processor time grow with that.`,
  );
if (!hasLongFigures)
  console.log(
    'Skipped, because they take long: idle hosts, 40 projects, a cluster that forms and moves a volume, a replicated pool, outages, and an aged database. Add LONG=1 for them.',
  );
console.log(`The figures and the plot for docs/costs.md are in ${FOLDER}.`);
