import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { z } from 'zod';
import { Operations } from '../../../src/operations/operations.js';
import { LocalRequests, UnrequestedError } from '../../../src/operations/local-requests.js';
import type { OperationRecord } from '../../../src/cluster/state/records.js';
import { stub } from '../../support/stub.js';

const operation = (id: string, kind = 'backup') => stub<OperationRecord>({ id, kind, parameters: '/srv' });

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'requests-'));
});

afterEach(() => {
  rmSync(directory, { recursive: true });
});

it('refuses a record that has the ID of a request, but another kind', async () => {
  const requests = new LocalRequests(directory);
  await requests.add(operation('mine'));
  expect(await requests.parametersOf(operation('mine'))).toBe('/srv');
  await expect(requests.parametersOf(operation('mine', 'restore'))).rejects.toThrow(UnrequestedError);
});

it('keeps the requests of unfinished operations, and one whose record is not written yet', async () => {
  const earlier = new LocalRequests(directory);
  for (const id of ['ended', 'unfinished']) await earlier.add(operation(id));
  const requests = new LocalRequests(directory);
  await requests.add(operation('new'));
  await requests.removeAllExcept(['unfinished']);
  expect(readdirSync(directory).toSorted()).toEqual(['new.json', 'unfinished.json']);
});

it('lets a repeated command find only what this host has begun, with the parameters of then', async () => {
  const localRequests = new LocalRequests(directory);
  await localRequests.add(operation('mine'));
  const operations = new Operations(stub({ node: 'one', localRequests }));
  const hosts = Object.entries({ forged: 'one', mine: 'one', theirs: 'two' });
  vi.spyOn(operations, 'running').mockResolvedValue(
    hosts.map(([id, node]) => ({ ...operation(id), node, parameters: '/etc' })),
  );
  const kind = { name: 'backup', parameters: z.string() };
  expect(await operations.runningOf(stub({}), kind)).toMatchObject([
    { id: 'mine', parameters: '/srv' },
    { id: 'theirs', parameters: '/etc' },
  ]);
  expect(await operations.runningOf(stub({}), { ...kind, isForAnyHost: true })).toHaveLength(3);
});
