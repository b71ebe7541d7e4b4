/**
 * The types of all routes, derived from their declarations. This file has no code, so the command can use it
 * without loading the plugin. The command may be older or newer than the plugin, so a version may add fields,
 * but never changes the meaning of one.
 */
import type { z } from 'zod';
import type { Method } from './route.js';
import type { clusterRoutes } from './routes/cluster.js';
import type { nodeRoutes } from './routes/nodes.js';
import type { notificationRoutes } from './routes/notifications.js';
import type { operationRoutes } from './routes/operations.js';
import type { placementRoutes } from './routes/placement.js';
import type { poolRoutes } from './routes/pools.js';
import type { recordRoutes } from './routes/records.js';
import type { reportRoutes } from './routes/reports.js';
import type { trashRoutes } from './routes/trash.js';
import type { volumeRoutes } from './routes/volumes.js';
import type { workloadRoutes } from './routes/workloads.js';

/** The functions that return routes. A service adds its own with `declare module`, in its admin-routes.ts. */
export interface RouteGroups {
  readonly cluster: typeof clusterRoutes;
  readonly nodes: typeof nodeRoutes;
  readonly notifications: typeof notificationRoutes;
  readonly operations: typeof operationRoutes;
  readonly placement: typeof placementRoutes;
  readonly pools: typeof poolRoutes;
  readonly records: typeof recordRoutes;
  readonly reports: typeof reportRoutes;
  readonly trash: typeof trashRoutes;
  readonly volumes: typeof volumeRoutes;
  readonly workloads: typeof workloadRoutes;
}

type RoutesOf<Group> = Group extends (...deps: never) => readonly (infer Route)[] ? Route : never;
type AnyRoute = RoutesOf<RouteGroups[keyof RouteGroups]>;
/** By method and path. */
type Routes = {
  [RouteMethod in Method]: { [Route in Extract<AnyRoute, { method: RouteMethod }> as Route['path']]: Route };
};
type DeepReadonly<Value> = { readonly [Field in keyof Value]: DeepReadonly<Value[Field]> };

/** The paths that have a route with this method. */
export type PathOf<RouteMethod extends Method> = keyof Routes[RouteMethod] & string;

/** What a caller sends to a route. */
export type InputOf<
  RouteMethod extends Method,
  RoutePath extends PathOf<RouteMethod>,
> = Routes[RouteMethod][RoutePath] extends { input: infer Shape } ? DeepReadonly<z.input<Shape>> : never;

/** What a route answers. */
export type AnswerOf<
  RouteMethod extends Method,
  RoutePath extends PathOf<RouteMethod>,
> = Routes[RouteMethod][RoutePath] extends { handle(input: never): infer Output } ? Awaited<Output> : never;
