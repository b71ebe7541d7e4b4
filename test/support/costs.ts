/**
 * Measures how end-to-end tests spend their time. For each test file it counts started hosts, enabled plugins
 * and programs that ran, and adds up their seconds. It writes the result to the folder TEST_COSTS;
 * test/costs.ts prints it.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterAll, expect } from 'vitest';

export type CostKind = 'hosts' | 'engines' | 'plugins' | 'docker' | 'programs' | 'waits';
export type Costs = Record<string, Partial<Record<CostKind, { times: number; seconds: number }>>>;

const folder = process.env['TEST_COSTS'];
const costs: Costs = {};
const fileOf = () => expect.getState().testPath ?? '';

// Registered once for each test file, and runs after all its other hooks.
if (folder !== undefined)
  afterAll(() => {
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, `${basename(fileOf(), '.test.ts')}.json`), JSON.stringify(costs));
  });

export async function counted<T>(kind: CostKind, work: () => Promise<T>): Promise<T> {
  if (folder === undefined) return work();
  const began = performance.now();
  try {
    return await work();
  } finally {
    const ofFile = (costs[fileOf()] ??= {});
    const cost = (ofFile[kind] ??= { times: 0, seconds: 0 });
    cost.times += 1;
    cost.seconds += (performance.now() - began) / 1000;
  }
}
