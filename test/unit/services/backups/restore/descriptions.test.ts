/** How the description in a backup becomes the options of a new volume. */
import { expect, it } from 'vitest';
import type { Backup, VolumeDescription } from '../../../../../src/services/backups/format.js';
import {
  type RestoreDestination,
  recreationOf,
} from '../../../../../src/services/backups/restore/descriptions.js';
import { stub } from '../../../../support/stub.js';

const recreate = (options: Record<string, string>) =>
  recreationOf(
    stub<Backup>({ name: 'db' }),
    stub<VolumeDescription>({ options, labels: {} }),
    stub<RestoreDestination>({ name: 'db', knownOptions: Object.keys(options) }),
  );

it('keeps the file system with its options', () => {
  const options = { size: '1G', fs: 'xfs', mount: 'noatime' };
  expect(recreate(options)).toMatchObject({ options, notes: [] });
});

it('leaves out a file system that volumes cannot have, with its options, and says so', () => {
  const { notes, options } = recreate({ size: '1G', fs: 'btrfs', mount: 'compress' });
  expect(options).toEqual({ size: '1G' });
  expect(notes).toEqual([expect.stringContaining('"fs=btrfs"'), expect.stringContaining('"mount=compress"')]);
});
