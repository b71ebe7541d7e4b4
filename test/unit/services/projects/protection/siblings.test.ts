/** Containers that another one has created with only the label of its project, as Nextcloud AIO does. */
import { expect, it } from 'vitest';
import { PROJECT_LABEL } from '../../../../../src/docker/container-labels.js';
import { planOf, startWiki } from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';

it('shows them by their names, and finds the Compose files', async () => {
  const host = await startWiki();
  for (const name of ['aio-db', 'aio-web'])
    await host.engine.create(ctx, 'containers', name, {
      Image: 'app',
      Labels: { [PROJECT_LABEL]: 'wiki' },
      HostConfig: { Binds: [`/srv/${name}:/data`] },
    });
  const places = (await planOf(host)).places.map(({ place }) => place);
  const users = places.filter(({ source }) => source.startsWith('/srv/aio-')).flatMap(({ mounts }) => mounts);
  expect(users.map(({ service }) => service)).toEqual(['aio-db', 'aio-web']);
  expect(places.filter(({ kind }) => kind === 'missing file')).toEqual([]);
});
