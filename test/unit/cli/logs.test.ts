import { expect, it } from 'vitest';
import { queryOf } from '../../../src/cli/logs.js';

it('--project skips a container that only has the labels of its image', async () => {
  const Labels = { 'com.docker.compose.project': 'shop' };
  const options = {
    follow: false,
    since: undefined,
    tail: undefined,
    timestamps: false,
    project: ['shop'],
    label: [],
    host: [],
  };
  const call = { names: [], options };
  const { isWanted } = queryOf(call, new Set(), () => Promise.resolve({ Config: { Labels } }));
  expect(await isWanted({ ImageID: 'built', Labels })).toBe(false);
  expect(
    await isWanted({ ImageID: 'built', Labels: { ...Labels, 'com.docker.compose.config-hash': '1' } }),
  ).toBe(true);
});
