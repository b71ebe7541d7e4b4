/** The creation of a repository, with scripted commands of restic. */
import { expect, it } from 'vitest';
import type { Jobs } from '../../../../src/dataplane/jobs/jobs.js';
import { AppError } from '../../../../src/errors.js';
import type { ResticCommands } from '../../../../src/services/backups/restic/commands.js';
import { RepositoryError } from '../../../../src/services/backups/restic/restic.js';
import { createSetup } from '../../../../src/services/backups/restic/setup.js';
import { fakeRepository } from '../../../fakes/services/backups/restic.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

/** Returns the quota of each `restic init`, and how the creation has ended. */
async function create(isPasswordRandom: boolean, firstFailure?: Error) {
  const quotas: (number | undefined)[] = [];
  const commands = stub<ResticCommands>({
    run(_ctx, _repository, { processorPercent }) {
      quotas.push(processorPercent);
      return firstFailure && quotas.length === 1 ? Promise.reject(firstFailure) : Promise.resolve([]);
    },
  });
  const creation = createSetup(commands, stub<Jobs>({})).create(ctx, fakeRepository(), isPasswordRandom);
  const [{ status }] = await Promise.allSettled([creation]);
  return { quotas, status };
}

it('slows down the choice of the key only for a random password', async () => {
  expect(await create(true)).toEqual({ quotas: [20], status: 'fulfilled' });
  expect(await create(false)).toEqual({ quotas: [undefined], status: 'fulfilled' });
});

it('creates the repository also on a kernel without quotas', async () => {
  const refusal = new AppError('internal', 'open cpu.max: no such file or directory');
  expect(await create(true, refusal)).toEqual({ quotas: [20, undefined], status: 'fulfilled' });
});

it('does not repeat what the repository has refused', async () => {
  const refusal = new RepositoryError('unreachable', 'rejects its login');
  expect(await create(true, refusal)).toEqual({ quotas: [20], status: 'rejected' });
});
