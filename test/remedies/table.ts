/** The table of remedies: core.ts, and the rows.ts of each service. ../README.md says how to add a row. */
import { globSync } from 'node:fs';
import type { CommandCode } from '../../src/lib/finding-codes.js';
import type { Choices, Hosts } from './follow.js';

/** A state that hosts in memory can make. The test makes it once for each remedy. */
export interface MemoryRow {
  readonly code: CommandCode;
  /** Names the state in the title of the test. */
  readonly when: string;
  /** How each remedy of the finding begins, without `docker` and `openebs`. */
  readonly remedies: readonly string[];
  /** @param remedy the item of `remedies` that will be followed */
  make(remedy: string): Promise<Choices & { readonly hosts: Hosts }>;
}

/** A state that needs lab hosts. A test of the campaign makes it, and calls `followRemedy` with the code. */
export interface LabRow {
  readonly code: CommandCode;
  /** Its path below test/campaign/. */
  readonly test: string;
}

export type Row = MemoryRow | LabRow;

export async function loadRows(): Promise<Row[]> {
  const files = ['core.ts', ...globSync('services/*/rows.ts', { cwd: import.meta.dirname }).toSorted()];
  const modules = files.map((file) => import(`${import.meta.dirname}/${file}`) as Promise<{ rows: Row[] }>);
  return (await Promise.all(modules)).flatMap(({ rows }) => rows);
}
