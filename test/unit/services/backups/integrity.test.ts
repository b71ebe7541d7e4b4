/** Which backups a repair removes, and when a check calls a repository intact. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Backup } from '../../../../src/services/backups/format.js';
import {
  Integrity,
  type IntegrityDeps,
  type Removal,
} from '../../../../src/services/backups/repositories/integrity.js';
import { type Repository, RepositoryError } from '../../../../src/services/backups/restic/restic.js';
import { createLog } from '../../../../src/log.js';
import { stub } from '../../../support/stub.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const repository = stub<Repository>({ id: 'id', name: 'main' });
const damage = new RepositoryError('damaged', 'a pack is missing');

/** It is damaged if its ID begins with `bad`. */
const backup = (id: string, fields: Partial<Backup> = {}) =>
  stub<Backup>({ id, type: 'volume', name: 'db', lineage: 'first', fileCount: 5, ...fields });
const files = (id: string, fileCount: number) => backup(id, { type: 'project', fileCount });

function open(all: Backup[] = []) {
  const forgotten: string[] = [];
  const reported: (string | null)[] = [];
  const check = vi.fn<IntegrityDeps['restic']['check']>(() => Promise.resolve());
  const integrity = new Integrity({
    restic: stub({
      check,
      listAll: () => Promise.resolve(all),
      repair: () => Promise.resolve(all.map(({ id }) => id).filter((id) => id.startsWith('bad'))),
      forget: (_ctx, _repository, ids) => Promise.resolve(void forgotten.push(...ids)),
    }),
    repositories: stub({ get: () => Promise.resolve(repository) }),
    reports: stub({
      repositoryChecked: (_ctx, _name, problem) => Promise.resolve(void reported.push(problem)),
    }),
  });
  return { check, forgotten, integrity, reported };
}

describe('a repair', () => {
  async function removedBy(removal: Removal, all: Backup[]): Promise<string[]> {
    const { forgotten, integrity } = open(all);
    await integrity.repair(ctx, 'main', removal);
    return forgotten;
  }

  it('needs consent for a marked backup, which replaces none, but not for one that lacks files', async () => {
    const incomplete = 'marked';
    expect(await removedBy('none', [backup('bad', { incomplete })])).toEqual([]);
    expect(await removedBy('replaced', [backup('bad'), backup('good', { incomplete })])).toEqual([]);
    expect(await removedBy('none', [backup('bad', { incomplete: 'lacks files' })])).toEqual(['bad']);
  });

  it('removes a replaced backup only on request, and the last one only by force', async () => {
    expect(await removedBy('none', [backup('bad'), backup('good')])).toEqual([]);
    expect(await removedBy('replaced', [backup('bad'), backup('good')])).toEqual(['bad']);
    expect(await removedBy('replaced', [files('bad', 5), files('good', 2)])).toEqual(['bad']);
    expect(await removedBy('all', [backup('good'), backup('bad')])).toEqual(['bad']);
  });

  it.each([
    ['the intact backup is older', [backup('good'), backup('bad')]],
    ['the later backup is damaged too', [backup('bad1'), backup('bad2')]],
    ['the later backup is of another volume', [backup('bad'), backup('good', { name: 'web' })]],
    [
      'the later backup is of another volume with its name',
      [backup('bad'), backup('good', { lineage: 'other' })],
    ],
    ['the later backup is of a project with that name', [backup('bad'), files('good', 5)]],
    ['the later backup of a project has no files', [files('bad', 5), files('good', 1)]],
    ['only some are replaced', [backup('bad1'), backup('good'), backup('bad2')]],
  ])('removes nothing if %s', async (_why, all) => {
    expect(await removedBy('replaced', all)).toEqual([]);
  });

  it('fails if the repository is still damaged, also soon after a slow check', async () => {
    const { check, integrity } = open();
    const clock = vi.spyOn(performance, 'now').mockReturnValue(0);
    onTestFinished(() => {
      clock.mockRestore();
    });
    check.mockImplementationOnce(() => Promise.resolve(void clock.mockReturnValue(60_000)));
    await integrity.check(ctx, repository);
    check.mockRejectedValue(damage);
    await expect(integrity.repair(ctx, 'main', 'none')).rejects.toMatchObject({ code: 'conflict' });
  });
});

describe('a check that finds damage', () => {
  it('passes if a second one with a lock finds none', async () => {
    const { check, integrity, reported } = open();
    check.mockRejectedValueOnce(damage);
    await integrity.check(ctx, repository);
    expect(reported).toEqual([null]);
  });

  it.each(['full', 'failed', 'unreachable'] as const)(
    'reports it if the second one ends with "%s"',
    async (problem) => {
      const { check, integrity, reported } = open();
      check.mockRejectedValueOnce(damage).mockRejectedValueOnce(new RepositoryError(problem, 'no lock'));
      await expect(integrity.check(ctx, repository)).rejects.toBe(damage);
      expect(reported).toEqual([damage.message]);
    },
  );
});
