import { beforeEach, expect, it, vi } from 'vitest';
import { hasMembers, observeOrigin } from '../../../../src/docker/compose-objects.js';
import { observeProject } from '../../../../src/services/projects/observation.js';
import { BareProject } from '../../../fakes/services/projects/bare-project.js';
import { ctx } from '../../../fakes/volume-host.js';

const Labels = { 'com.docker.compose.project': 'shop' };

let shop: BareProject;

beforeEach(async () => {
  shop = new BareProject();
  shop.parts.set('files', []);
  for (const Name of shop.parts.keys()) shop.engine.volumes.set(Name, { Name, Driver: 'openebs', Labels });
  await shop.addContainer('app', 'shop', 'db', 'mail', 'files');
});

async function ownVolumes(): Promise<string[]> {
  const { volumes } = await observeProject(ctx, shop.deps, 'shop');
  return volumes.flatMap(({ id }) => id ?? []);
}

it('inspects only one of the volumes of a project, and has the labels of all', async () => {
  const inspect = vi.spyOn(shop.engine, 'inspect');
  const { volumes } = await observeProject(ctx, shop.deps, 'shop');
  expect(volumes).toMatchObject(['db', 'files', 'mail'].map((id) => ({ id, spec: { Labels } })));
  expect(inspect.mock.calls.filter(([, collection]) => collection === 'volumes')).toHaveLength(1);
});

it.each([
  ['db', 'nfs', ['files', 'mail']],
  ['mail', 'nfs', ['db', 'files']],
  ['db', 'local', ['files', 'mail']],
])('does not take volume %s of the driver %s for its own of that name', async (Name, Driver, own) => {
  shop.engine.volumes.set(Name, { Name, Driver, Labels });
  shop.engine.statusOf = (id) => (id === Name ? {} : { id });
  expect(await ownVolumes()).toEqual(own);
});

it('finds the files of the newest container of a service, also among those of one second', async () => {
  for (const [name, Created] of [
    ['newer', '2026-01-01T00:00:00.7Z'],
    ['older', '2026-01-01T00:00:00.2Z'],
  ] as const) {
    const own = { 'com.docker.compose.service': name, 'com.docker.compose.project.working_dir': `/${name}` };
    await shop.engine.create(ctx, 'containers', name, { Image: 'app', Labels: { ...Labels, ...own } });
    shop.engine.troubles.set(name, { Created });
  }
  expect((await observeOrigin(ctx, shop.engine, 'shop'))?.source.directory).toBe('/newer');
  expect(await observeOrigin(ctx, shop.engine, 'blog')).toBeNull();
});

it('does not count a container of "compose run" as a member', async () => {
  const labels = { 'com.docker.compose.project': 'blog', 'com.docker.compose.oneoff': 'True' };
  await shop.engine.create(ctx, 'containers', 'once', { Image: 'app', Labels: labels });
  expect(await hasMembers(ctx, shop.engine, 'blog')).toBe(false);
  expect(await hasMembers(ctx, shop.engine, 'shop')).toBe(true);
});
