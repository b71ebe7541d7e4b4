/** The rows of `project protect` and `project unprotect`. */
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  beginProtection,
  dataOf,
  DIRECTORY,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { hostsOf, type Row } from '../../../../support/interruptions.js';

/** The application must find the newest data at each of its three targets, and none may lie below a mount. */
async function findDamageOfWiki(host: ImportHost, expected: string): Promise<string | null> {
  const { directories, guards, pathMounts } = host.engine;
  const path = `${DIRECTORY}/data`;
  const isListed = pathMounts.at(path) !== undefined;
  if (isListed !== guards.has(path)) return isListed ? 'a path without a guard' : 'a guard without a volume';
  if (isListed && directories.get(path) !== '') return 'a volume that hides files';
  const data = await dataOf(host);
  const found = ['/data', '/cache', '/index'].map((target) => data[target]?.[1]).join();
  return found === expected ? null : `"${found}" instead of "${expected}"`;
}

export const protectionRows: Row[] = [
  {
    kind: 'project protect',
    async prepare() {
      const host = await startWiki();
      return {
        hosts: hostsOf(host),
        begin: () => beginProtection(host),
        findDamage: () => findDamageOfWiki(host, 'data,cache,index'),
      };
    },
  },
  {
    kind: 'project unprotect',
    async prepare() {
      const host = await startWiki();
      await protect(host);
      host.world.contents.set((await host.read('wiki_data'))!.id, 'newer');
      host.allowRemovals();
      return {
        hosts: hostsOf(host),
        begin: () => host.on('one', () => host.protections.unprotect(ctx, 'wiki')),
        findDamage: () => findDamageOfWiki(host, 'newer,cache,index'),
      };
    },
  },
];
