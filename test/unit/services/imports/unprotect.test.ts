/** `project unprotect` on a host in memory, while users and their containers interfere. */
import { expect, it } from 'vitest';
import type { ImportHost } from '../../../fakes/services/imports/import-host.js';
import { beginProtection, dataOf, startWiki } from '../../../fakes/services/imports/protected-host.js';
import { ctx } from '../../../fakes/volume-host.js';

async function startProtected(): Promise<ImportHost> {
  const host = await startWiki();
  await host.ended({ id: (await beginProtection(host))! });
  host.allowRemovals();
  return host;
}

async function unprotect(host: ImportHost) {
  return host.ended({ id: await host.on('one', () => host.protections.unprotect(ctx, 'wiki')) });
}

const contentsOf = async (host: ImportHost) =>
  Object.fromEntries(Object.entries(await dataOf(host)).map(([target, [, content]]) => [target, content]));

/** Writes to the volumes when the engine is about to make that change. */
async function writeAt(host: ImportHost, change: string, contents: Record<string, string>): Promise<void> {
  const byId = new Map<string, string>();
  for (const [name, content] of Object.entries(contents)) byId.set((await host.read(name))!.id, content);
  host.engine.onChange = (coming) => {
    if (coming === change) for (const [id, content] of byId) host.world.contents.set(id, content);
  };
}

it('has what a container has written to each volume until it was removed', async () => {
  const host = await startProtected();
  await writeAt(host, 'remove app', { wiki_data: 'last data', wiki_cache: 'last cache' });
  expect(await unprotect(host)).toMatchObject({ state: 'succeeded' });
  expect(await contentsOf(host)).toEqual({ '/data': 'last data', '/cache': 'last cache', '/index': 'index' });
});
