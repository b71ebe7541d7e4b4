/** What the plan of `project protect` says before it asks, on a host in memory. */
import { expect, it, vi } from 'vitest';
import { DIRECTORY, planOf, protect, startWiki } from '../../../../fakes/services/projects/protected-host.js';
import { directoryOf } from '../../../../fakes/services/imports/import-host.js';
import { ctx } from '../../../../fakes/volume-host.js';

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
  expect(await titlesOf([])).toEqual(['speed', ...Array<string>(3).fill('own backup'), 'unprotected']);
  expect(await titlesOf([DATA, 'wiki_cache', 'app:/index'])).toEqual(['unprotected']);
});

it("names the paths for the user's own backup, and the containers that read the former ones", async () => {
  const host = await startWiki();
  const cache = directoryOf('wiki_cache');
  const sources = {
    job: cache.split('/').slice(0, -2).join('/'),
    one: `${cache}/logs`,
    other: directoryOf('other'),
  };
  for (const [name, source] of Object.entries(sources))
    await host.engine.create(ctx, 'containers', name, {
      Image: 'app',
      HostConfig: { Binds: [`${source}:/in:ro`] },
    });
  const linesOf = async (keep: string[]) =>
    (await planOf(host, { keep })).facts.slice(1).map(([, text]) => text);
  expect(await linesOf(['app:/index'])).toEqual([
    expect.stringContaining(`these paths: ${DATA}.`),
    expect.stringContaining(`${cache} ends. Give your job -v wiki_cache:`),
    expect.stringMatching(/directory of volumes.*: job, one$/),
  ]);
  expect(await linesOf(['app:/index', 'wiki_cache'])).toHaveLength(1);
});

it('names the deleted files that would come back in protect or unprotect', async () => {
  const host = await startWiki();
  const warning = expect.stringMatching(/^container app has deleted .*: \/srv\/caf.\.php /) as string;
  host.engine.containers.get('app')!.deleted = ['/srv/caf\uFFFD.php'];
  expect((await planOf(host)).facts).toContainEqual(['warning', warning]);
  await protect(host);
  host.engine.containers.get('app')!.deleted = ['/srv/caf\uFFFD.php'];
  expect((await host.protections.previewRemoval(ctx, 'wiki')).warnings).toEqual([warning]);
});

it('has the objections of services only for a first protection, or a conversion', async () => {
  const host = await startWiki();
  const report = { isPromised: false, facts: [], gaps: [], problems: [], objection: 'no repository' };
  host.projects.deps.reports.extensions.push({ reportOn: () => report });
  const keep = [DATA, 'wiki_cache', 'app:/index'];
  expect((await planOf(host, { keep })).objections).toEqual(['no repository']);
  await protect(host, { keep });
  expect((await planOf(host, { options: { updates: '2' } })).objections).toEqual([]);
  expect((await planOf(host, { convert: [DATA] })).objections).toEqual(['no repository']);
});

it('reads no directory that the scan calls large, and knows if the scan has ended early', async () => {
  const host = await startWiki();
  const read = vi.spyOn(host.disk, 'readTree');
  const resultOf = async (files: number) => {
    host.scans.set(DATA, { files });
    await planOf(host);
    read.mockClear();
    const { places } = await planOf(host);
    return [read.mock.calls.length > 0, places.find(({ place }) => place.source === DATA)?.hasMore];
  };
  expect(await resultOf(100)).toEqual([true, false]);
  expect(await resultOf(10_000)).toEqual([false, false]);
  expect(await resultOf(50_000)).toEqual([false, true]);
});
