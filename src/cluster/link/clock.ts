/** The route that tells the time of a host. The link also uses it to check that a host still answers. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { LinkRoutes, RequestRoute } from './link.js';

/** Answers with the milliseconds since 1970. */
export const clockRoute: RequestRoute<undefined, number> = {
  name: 'clock',
  action: 'read the clock of',
  input: z.undefined(),
  output: z.number(),
};

/** Tells other hosts the time of this one. */
export function serveClock(ctx: Ctx, link: LinkRoutes): void {
  link.serveRequest(ctx, clockRoute, () => Promise.resolve(Date.now()));
}
