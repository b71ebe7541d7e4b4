/** `volume restore --replace`, after an empty volume has taken the name of one in the trash. */
import { describe, expect, it } from 'vitest';
import type { ImportHost } from '../../../fakes/services/imports/import-host.js';
import { LABELS, rowsIn, startWithReplacedVolume } from '../../../fakes/services/imports/replaced-volume.js';
import { ctx } from '../../../fakes/volume-host.js';

const begin = (host: ImportHost, ...names: string[]) =>
  host.call((imports) => imports.replacements.begin(ctx, names));
const replace = async (host: ImportHost) => host.ended({ id: (await begin(host, 'db')).operation });
const trashOf = (host: ImportHost) => host.plugin('one').trashService;

describe.each(['local', 'openebs'] as const)('in place of a volume of the driver %s', (driver) => {
  it('gives the container the former data, and keeps the newer data outside of the trash', async () => {
    const host = await startWithReplacedVolume(driver);
    expect(await replace(host)).toMatchObject({ state: 'succeeded' });
    expect([await rowsIn(host, 'db'), await rowsIn(host, 'db-replaced')]).toEqual(['old rows', 'new rows']);
    expect(host.engine.usersOf('db')).toEqual(['app']);
    expect(host.engine.localsOf('app')).toEqual(['cache']);
    expect(host.registered.get('db')?.labels).toEqual(LABELS);
    expect(trashOf(host).list()).toEqual([]);
  });

  it('changes nothing for its plan', async () => {
    const host = await startWithReplacedVolume(driver);
    const changes = [...host.engine.changes];
    expect(await host.call((imports) => imports.replacements.plan(ctx, ['db']))).toMatchObject({
      volumes: [{ restored: { name: 'db' }, keptAs: 'db-replaced' }],
      containers: ['app'],
    });
    expect(host.engine.changes).toEqual(changes);
  });

  it('starts the container on the newer data again if the former one is purged meanwhile', async () => {
    const host = await startWithReplacedVolume(driver);
    const { id } = trashOf(host).list()[0]!;
    host.hosts.one.atPoint = (point) =>
      point === 'after replacement has set a volume aside'
        ? trashOf(host).remove(ctx, id, { now: true })
        : undefined;
    expect(await replace(host)).toMatchObject({ state: 'failed' });
    expect([await rowsIn(host, 'db'), await rowsIn(host, 'db-replaced')]).toEqual(['new rows', undefined]);
    expect(host.engine.usersOf('db')).toEqual(['app']);
  });
});

it('stops nothing if one of the volumes is not in the trash, or two need one name', async () => {
  const host = await startWithReplacedVolume('local');
  await expect(begin(host, 'db', 'typo')).rejects.toMatchObject({ code: 'not_found' });
  const { id } = trashOf(host).list()[0]!;
  await expect(begin(host, 'db', id)).rejects.toMatchObject({ code: 'invalid_argument' });
  expect(host.engine.changes).not.toContain('stop app');
});

it('refuses a second command while the first one runs', async () => {
  const host = await startWithReplacedVolume('local');
  const held = Promise.withResolvers<undefined>();
  host.afterJob = () => held.promise;
  const { operation } = await begin(host, 'db');
  await expect(begin(host, 'db')).rejects.toMatchObject({ code: 'in_use' });
  held.resolve(undefined);
  expect(await host.ended({ id: operation })).toMatchObject({ state: 'succeeded' });
});
