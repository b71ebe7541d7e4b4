/** What `volume import` asks of the plugin, and what it advises. */
import { realpathSync } from 'node:fs';
import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { type Call, type CommandContext, Failure } from '../../../../src/cli/command.js';
import { importVolume } from '../../../../src/services/imports/cli/imports.js';
import { stub } from '../../../support/stub.js';

async function run(given: object, { warnings = [] as string[], state = 'succeeded' } = {}) {
  const events: string[] = [];
  const posts: Record<string, unknown> = {};
  const admin = adminClientOf(({ input, method, path }) => {
    if (method === 'GET') {
      events.push('follows');
      return Promise.resolve({ operations: [{ id: 'op', state, error: '', remarks: ['free that space'] }] });
    }
    posts[path] = input;
    return Promise.resolve({ operation: 'op', originals: ['db-original'], warnings });
  });
  const options = { opt: [], recreate: false, from: undefined, rbdImage: undefined, ...given };
  const { notes } = await importVolume(
    stub<Call<typeof options>>({ names: ['db'], options }),
    stub<CommandContext>({
      admin,
      input: stub({ isTerminal: false }),
      printError: (text) => events.push(text),
    }),
  );
  return { events, notes, posts };
}

it.each([
  [{}, { '/v1/imports/volumes': { from: undefined, recreate: false } }],
  [{ from: '.' }, { '/v1/imports/volumes': { from: realpathSync('.') } }],
  [{ rbdImage: 'disk' }, { '/v1/imports/images': { image: 'disk' } }],
])('sends the request for %j', async (options, posts) => {
  expect(await run(options)).toMatchObject({ posts });
});

it.each([
  { from: 'package.json' },
  { from: 'missing' },
  { rbdImage: 'disk', from: '.' },
  { rbdImage: 'disk', recreate: true },
])('refuses %j', async (options) => {
  await expect(run(options)).rejects.toThrow(Failure);
});

it('shows a script the warnings at the start, and the advice only after a success', async () => {
  expect(await run({}, { warnings: ['a reader'] })).toMatchObject({
    events: ['a reader\n', 'follows'],
    notes: ['free that space'],
  });
  await expect(run({}, { state: 'failed' })).rejects.toThrow(Failure);
});
