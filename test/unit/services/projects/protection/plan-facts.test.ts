/** What the plan of `project protect` says before it asks, on a host in memory. */
import { expect, it } from 'vitest';
import { DIRECTORY, planOf, startWiki } from '../../../../fakes/services/projects/protected-host.js';

const DATA = `${DIRECTORY}/data`;

it('keeps a directory because of git, unless the user overrules that', async () => {
  const host = await startWiki();
  host.disk.files.set(`${DIRECTORY}/.git/index`, 'damaged');
  const dataIn = async (convert: string[]) =>
    (await planOf(host, { convert })).places.find(({ place }) => place.source === DATA);
  expect(await dataIn([])).toMatchObject({ volume: null, reason: expect.stringMatching(/^git /) as string });
  expect(await dataIn([DATA])).toMatchObject({ volume: 'wiki_data', reason: null });
});

it('names the cost of a commit only if it converts something, and unprotected files always', async () => {
  const host = await startWiki();
  host.engine.containers.get('app')!.written = new Map([['/srv/app.db', 1]]);
  const titlesOf = async (keep: string[]) => (await planOf(host, { keep })).facts.map(([title]) => title);
  expect(await titlesOf([])).toEqual(['speed', 'unprotected']);
  expect(await titlesOf([DATA, 'wiki_cache', 'app:/index'])).toEqual(['unprotected']);
});
