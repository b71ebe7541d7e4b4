/** The fake restic passes the suite of the real one. */
import { fakeRepository, FakeRestic } from '../../../fakes/services/backups/restic.js';
import { ctx } from '../../../fakes/volume-host.js';
import { describeRestic } from './restic-contract.js';

describeRestic('in memory', ctx, () => {
  const restic = new FakeRestic();
  const dataDirectory = '/mnt/db';
  return Promise.resolve({
    restic,
    repository: fakeRepository(),
    dataDirectory,
    write: (files) => restic.directories.set(dataDirectory, files),
    damageLastBackup: () => restic.damaged.add(restic.stored.at(-1)!.backup.id),
    read: () => restic.directories.get(dataDirectory) ?? {},
  });
});
