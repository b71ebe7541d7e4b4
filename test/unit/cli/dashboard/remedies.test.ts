/** The buttons of a problem, from the overview to the request that the plugin gets. */
import { expect, it } from 'vitest';
import { createApi } from '../../../../src/cli/dashboard/api.js';
import type { Overview, Query, RunState } from '../../../../src/cli/dashboard/messages.js';
import { about, wrong } from '../../../../src/lib/finding.js';
import { command, onHost } from '../../../../src/lib/remedy.js';
import { contextOf, type ScriptedPlugin, scriptPlugin } from '../../../fakes/scripted-plugin.js';
import { commandTable, extensions } from '../../../support/commands.js';
import { labelsOf } from '../../../support/remedy-buttons.js';

it.each([
  ['openebs snapshot rollback -p shop --at a --keep-data', 'Roll back', 'web2'],
  ['openebs project protect shop', 'Protect', 'web2'],
  ['openebs volume update db -o autogrow=disk', 'Let it grow', undefined],
  ['openebs volume restore v1', 'Restore', undefined],
  ['openebs volume restore v1 v2 --replace', 'Get the data back', 'web1'],
  ['restart shop-web', 'Restart container', 'web1'],
])('offers %s as %s', (line, label, host) => {
  expect(labelsOf(line, host)).toEqual([label]);
});

it.each([
  ['rm shop-web'],
  ['restart shop-web', 'web2'],
  ['openebs snapshot rm -p shop a'],
  ['openebs host rm web2'],
  ['openebs project accept shop'],
  ['openebs snapshot rollback -p shop --at a --yes'],
  ['openebs project protect shop --keep /etc'],
  ['openebs project protect shop -o backup=none'],
  ['openebs volume update db -o autogrow=disk -o backup=none'],
])('offers no button for %s', (line, host?: string) => {
  expect(labelsOf(line, host)).toEqual([]);
});

it('leaves the question only to commands that have one', () => {
  const asking = extensions
    .flatMap(({ remedyKinds = [] }) => remedyKinds)
    .filter(({ plan }) => plan === null);
  expect(asking).not.toEqual([]);
  for (const { command } of asking)
    expect(commandTable.find(command.split(' ').slice(1, 3))?.options, command).toHaveProperty('yes');
});

/** The volumes of shop and wiki are full, and the user has the button of shop in view. */
async function startFullHost() {
  const plugin = scriptPlugin();
  for (const name of ['shop_data', 'wiki_data'])
    plugin.volumes[name] = { state: 'full', error: 'it is full' };
  const done = { id: 'op1', kind: 'resize', state: 'succeeded', error: '', remarks: [], progress: null };
  plugin.answers['POST /v1/resizes'] = done;
  plugin.answers['GET /v1/operations'] = { operations: [done] };
  return { plugin, press: await findButton(plugin, 'volume shop_data') };
}

/** Returns a function that presses the first button of a card, and waits for its question or its result. */
async function findButton(plugin: ScriptedPlugin, card: string) {
  const api = createApi(contextOf(plugin));
  const { problems } = (await api['GET /api/overview']!({})) as Overview;
  const { query } = problems.find(({ object }) => object === card)!.runs[0]!;
  return async (more: Query) => {
    const { id } = (await api['POST /api/runs']!({ ...query, ...more })) as { id: string };
    const state = () => api['GET /api/run']!({ id }) as Promise<RunState>;
    const next = async () => {
      await expect
        .poll(async () => (await state()).question ?? (await state()).result, { timeout: 60_000 })
        .not.toBeNull();
      return state();
    };
    const answer = (yes: string) => api['POST /api/answer']!({ id, yes }).then(next);
    return { ...(await next()), answer };
  };
}

it('shows the command of the remedy, and runs it only after the answer', async () => {
  const { plugin, press } = await startFullHost();
  const declined = await press({ SIZE: '3G' });
  expect((await declined.answer('false')).result).toEqual({ isSuccess: false, text: 'nothing was changed' });
  const { answer, question, text } = await press({ SIZE: '2G', shop_data: 'wiki_data', yes: 'true' });
  expect(text).toMatch(/^sudo docker openebs volume resize shop_data 2G\n\nThis makes the volume larger/);
  expect([question, plugin.posted]).toEqual(['Run it?', []]);
  expect((await answer('true')).result).toMatchObject({ isSuccess: true });
  expect(plugin.posted).toEqual([['/v1/resizes', { volume: 'shop_data', size: '2G' }]]);
});

it.each<[Query, string]>([
  [{}, 'is no valid SIZE'],
  [{ SIZE: '--help' }, 'is no valid SIZE'],
  [{ SIZE: '2G', id: 'docker openebs volume resize blog_data 2G' }, 'the problem has ended'],
])('refuses %j before any question', async (query, error) => {
  const { plugin, press } = await startFullHost();
  expect((await press(query)).result?.text).toContain(error);
  expect(plugin.posted).toEqual([]);
});

it('runs no remedy of a problem that has ended, before its plan or after it', async () => {
  const { plugin, press } = await startFullHost();
  const { answer } = await press({ SIZE: '2G' });
  plugin.volumes['shop_data'] = {};
  for (const { result } of [await answer('true'), await press({ SIZE: '2G' })])
    expect(result?.text).toContain('nothing was changed, because the problem has ended');
  expect(plugin.posted).toEqual([]);
});

it('does not act on the project of this host if the problem is that of its namesake', async () => {
  const plugin = scriptPlugin();
  const keep = onHost('web2', command`docker openebs snapshot create -p shop`);
  const finding = about(
    { application: 'shop' },
    wrong('rollback-interrupted', 'project shop', 'waits', keep),
  );
  plugin.answers['GET /v1/project-problems'] = { problems: [finding] };
  plugin.answers['GET /v1/project-hosts/:name'] = { node: 'a', self: 'a', host: 'web1' };
  plugin.answers['GET /v1/projects/:name'] = { home: 'a' };
  const press = await findButton(plugin, 'project shop');
  expect((await press({})).result?.text).toContain('use the dashboard on host web2');
  expect(plugin.posted).toEqual([]);
});
