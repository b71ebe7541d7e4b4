/** The volume `db` is in the trash, and the container `app` runs with an empty one of that name. */
import { prunableSpec } from '../../../support/interruptions.js';
import { ctx } from '../../volume-host.js';
import { directoryOf, ImportHost } from './import-host.js';

export const LABELS = { 'com.docker.compose.project': 'shop' };

/** The former volume has "old rows", and the newer one "new rows". */
export async function startWithReplacedVolume(driver: 'local' | 'openebs'): Promise<ImportHost> {
  const host = await ImportHost.start({ trashKeepMs: 3_600_000 });
  const { engine } = host;
  await host.create('one', 'db', 'old rows');
  await host.removeVolume('db');
  if (driver === 'local') {
    await engine.create(ctx, 'volumes', 'db', { Driver: 'local', Labels: LABELS });
    engine.directories.set(directoryOf('db'), 'new rows');
  } else {
    await host.create('one', 'db', 'new rows');
    await engine.registerVolume(ctx, 'db', { labels: LABELS, options: {} });
  }
  engine.images.set('sha256:1', {});
  engine.tags.set('app', 'sha256:1');
  const spec = await prunableSpec(host.hosts.one);
  const HostConfig = { ...spec.HostConfig, Binds: ['db:/data', 'cache:/cache'] };
  await engine.create(ctx, 'containers', 'app', { ...spec, Image: 'app', HostConfig });
  await engine.startContainer(ctx, 'app');
  return host;
}

/** Returns what a container would find in the volume with this name. */
export async function rowsIn(host: ImportHost, volume: string): Promise<string | undefined> {
  if (host.engine.volumes.has(volume)) return host.engine.directories.get(directoryOf(volume));
  return (await host.read(volume)) === null ? undefined : host.contentOf(volume);
}
