/** Remembers on this host whether its records are in etcd or in a file. */
import { z } from 'zod';
import type { Config } from '../../config/config.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { keys } from '../../cluster/state/keys.js';
import { readLocalState } from '../../cluster/state/local/local-state.js';
import { readCachedEntries } from '../../cluster/state/record-cache.js';

type Location = Config['cluster'];

export const locationFormat = new Format('state location', z.object({ cluster: z.enum(['etcd', 'none']) }));

/**
 * Prevents a change of the setting CLUSTER from hiding volumes: it decides whether records are in etcd or in
 * a file. So the plugin stores on this host where the records are, and rejects a change while there are
 * volumes.
 * @returns an error if volumes would be hidden
 * @throws AppError if the stored location is damaged
 */
export async function recordStateLocation(paths: HostPaths, location: Location): Promise<AppError | null> {
  const file = paths.view(paths.keptIn);
  const damaged = `${paths.keptIn} is damaged: replace its content with the previous value of CLUSTER, {"cluster":"etcd"} or {"cluster":"none"}`;
  const stored = (await readJsonFile(file, locationFormat, damaged))?.cluster;
  if (stored === location) return null;
  if (stored !== undefined) {
    const count = await countVolumes(paths, stored);
    if (count !== 0) return hiddenVolumes(paths, stored, count);
  }
  await writeJsonFile(file, locationFormat, { cluster: location });
  return null;
}

async function countVolumes(paths: HostPaths, former: Location): Promise<number | null> {
  const known = await readCachedEntries(paths.view(paths.recordCache), keys.volumes);
  if (former === 'etcd') return known?.length ?? null;
  const shown = paths.localState;
  const read = readLocalState({ directory: paths.view(shown), shown }, keys.volumes);
  // If the file is missing or damaged, count the volumes in the cache.
  const volumes = (await read.catch(() => null)) ?? known;
  return volumes?.length ?? null;
}

function hiddenVolumes(paths: HostPaths, former: Location, count: number | null): AppError {
  const volumes = count === null ? 'volumes may be' : `${String(count)} volume(s) are`;
  const where = former === 'etcd' ? 'in etcd' : `in ${paths.localState}`;
  const now = former === 'etcd' ? 'none' : 'etcd';
  return new AppError(
    'conflict',
    `CLUSTER=${now}, but ${volumes} recorded ${where}, where the plugin cannot find them with this setting. Volumes in use continue to work, but none can be created ` +
      `or removed. Disable the plugin, run "docker plugin set openebs CLUSTER=${former}", and enable the plugin. To change CLUSTER, ` +
      'remove the volumes first',
  );
}
