/** Each remedy works when a user follows it. The rows are in ../remedies/. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { commandLineOf } from '../../src/lib/remedy.js';
import { findingCodes } from '../reference/codes.js';
import { follow, untilFound } from '../remedies/follow.js';
import { loadRows } from '../remedies/table.js';
import { isExhaustive, sampleOf } from '../support/exhaustive.js';

const rows = await loadRows();
const POLLING = { timeout: 30_000, interval: 100 };

describe('the list of codes', () => {
  it('has each code once, and short enough for the ID of a notification', () => {
    const names = findingCodes.map(([code]) => code);
    expect(names).toEqual([...new Set(names)]);
    expect(names.filter((code) => !/^[a-z][a-z-]{0,46}$/.test(code))).toEqual([]);
  });

  it('has a row for each code with a command', () => {
    const lacking = findingCodes.filter(
      ([code, entry]) => 'command' in entry && !rows.some((row) => row.code === code),
    );
    expect(lacking.map(([code]) => code)).toEqual([]);
  });

  it('says for each other problem why no command ends it', () => {
    const unexplained = findingCodes.filter(
      ([, entry]) => 'noCommand' in entry && /^$|docker /.test(entry.noCommand),
    );
    expect(unexplained).toEqual([]);
  });

  it.for(rows.filter((row) => 'test' in row))('has $code followed in $test', ({ code, test }) => {
    const source = readFileSync(`test/campaign/${test}`, 'utf8');
    expect(source.match(/followRemedy\([^;]*/g)).toContainEqual(expect.stringContaining(`'${code}'`));
  });
});

// Each case starts whole plugins, so `make test` follows only the first remedy of every eighth row.
const chosen = rows.filter((one) => 'make' in one).filter((_row, index) => isExhaustive || index % 8 === 0);

for (const row of chosen)
  for (const [index, remedy] of sampleOf([...row.remedies.entries()]))
    it(`${row.code} ${row.when}: "${remedy}" ends it`, { timeout: 120_000 }, async () => {
      const { hosts, ...choices } = await row.make(remedy);
      const finding = await untilFound(hosts, row.code, POLLING);
      const printed = finding.remedies.map((one) => commandLineOf(one).replace(/^docker (openebs )?/, ''));
      expect(printed.map((line, at) => line.slice(0, row.remedies[at]?.length))).toEqual(row.remedies);
      await follow(hosts, finding, index, choices, POLLING);
    });
