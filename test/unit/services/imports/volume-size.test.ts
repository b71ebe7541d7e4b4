import { expect, it } from 'vitest';
import { parseOptions } from '../../../../src/config/volume-options/options.js';
import { UP_TO_DISK } from '../../../../src/lib/size.js';
import { withoutSizeLimit } from '../../../../src/services/imports/volume-size.js';
import { defaultOptions } from '../../../fakes/volume.js';

const specOf = (options: Record<string, string>) => parseOptions(withoutSizeLimit(options), defaultOptions);

it('a converted volume is an xfs that grows with its disk, and keeps the options of the user', () => {
  expect(specOf({ pool: 'fast' })).toMatchObject({ autogrowBytes: UP_TO_DISK, fs: 'xfs', pool: 'fast' });
  expect(specOf({ fs: 'ext4' })).toMatchObject({ autogrowBytes: UP_TO_DISK, fs: 'ext4', mkfsOptions: [] });
  expect(specOf({ mkfs: '-L db' }).mkfsOptions).toEqual(['-L', 'db']);
});

it.each<Record<string, string>>([
  { size: '5G' },
  { autogrow: '50G' },
  { autogrow: '0' },
  { provision: 'thick' },
])('it gets no other options with %o', (options) => {
  expect(withoutSizeLimit(options)).toEqual(options);
});
