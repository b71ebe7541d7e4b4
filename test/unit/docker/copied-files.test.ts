import { expect, it } from 'vitest';
import { readCopiedFiles } from '../../../src/docker/copied-files.js';
import { ctx } from '../../fakes/volume-host.js';

it('rejects secrets that a container has made too large together', async () => {
  const engine = { readFile: () => Promise.resolve(Buffer.alloc(3 * 2 ** 20)) };
  const read = (paths: string[]) => readCopiedFiles(ctx, engine, { id: '1', name: 'web' }, paths);
  expect(await read(['/a'])).toHaveLength(1);
  await expect(read(['/a', '/b'])).rejects.toMatchObject({ code: 'conflict' });
});
