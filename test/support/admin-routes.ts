/** Finds all routes of the admin socket, also those of a part or a service that is added later. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { AdminRoute } from '../../src/admin/route.js';

const source = join(import.meta.dirname, '../../src');
const DECLARES_ROUTES = /^import \{[^}]*\b(get|post|remove)\b[^}]*\} from '[./]+(admin\/)?route\.js';$/m;

/** Stands for all dependencies. The handlers fail with it, but the declarations are complete. */
const anything = new Proxy({}, { get: () => ({}) });

type RouteGroup = (...deps: unknown[]) => AdminRoute[];

/** A route, with the folder of its service or `core`. */
export interface OwnedRoute {
  readonly owner: string;
  readonly route: AdminRoute;
}

export async function findAllRoutes(): Promise<OwnedRoute[]> {
  const files = globSync('**/*.ts', { cwd: source }).filter((file) =>
    DECLARES_ROUTES.test(readFileSync(join(source, file), 'utf8')),
  );
  const found: OwnedRoute[] = [];
  for (const file of files) {
    const [, owner = 'core'] = /^services\/([^/]+)\//.exec(file) ?? [];
    // The cast: such a file exports only functions that return routes.
    const groups = (await import(join(source, file))) as Record<string, RouteGroup>;
    for (const group of Object.values(groups))
      found.push(
        ...group(...Array.from({ length: group.length }, () => anything)).map((route) => ({ owner, route })),
      );
  }
  return found;
}
