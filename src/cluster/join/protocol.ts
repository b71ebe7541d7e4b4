/** What both sides of a join send: JSON over TLS. */
import { z } from 'zod';

/** The path of the POST request. */
export const JOIN_PATH = '/v1/join';

const broughtVolume = z.object({
  id: z.string().max(64),
  name: z.string().max(255),
  pool: z.string().max(255),
  generation: z.int(),
});
export type BroughtVolume = z.infer<typeof broughtVolume>;

const broughtNames = z.object({
  volumes: z.array(broughtVolume),
  settings: z.array(z.object({ key: z.string().max(512), identity: z.string().max(64) })),
});
/** What the joining host carries along (carrying/), so that the cluster can refuse a conflict of names. */
export type BroughtNames = z.infer<typeof broughtNames>;

export const joinRequest = z.object({
  id: z.string().max(64),
  secret: z.string().max(200),
  node: z.string().regex(/^[a-zA-Z0-9][a-zA-Z0-9_.:-]{0,127}$/),
  hostname: z.string().max(255),
  advertise: z.string().max(64),
  port: z.int().min(1).max(65_535),
  /** Secret ID of this join. A retry has the same one, so that the token counts the host once. */
  attempt: z.string().min(20).max(100),
  brought: broughtNames.optional(),
});
export type JoinRequestBody = z.infer<typeof joinRequest>;

/** The body of the answer to a host that may join. */
export const joinAnswer = z.object({
  cluster: z.string().min(1),
  incarnation: z.int().nonnegative(),
  /** Certificate and key of the certificate authority, PEM. */
  authority: z.string().min(1).max(20_000),
  authorityKey: z.string().min(1).max(20_000),
  endpoints: z.array(z.url()).min(1).max(32).readonly(),
  /** What changes for the joining host. Missing if the cluster has not checked what it brings. */
  notes: z.array(z.string()).readonly().optional(),
});
/** What a new host learns about its cluster. */
export type JoinAnswer = z.infer<typeof joinAnswer>;

/** The body of the answer to a host that may not join. */
export const refusal = z.object({ error: z.object({ code: z.string(), message: z.string() }) });

/** Limit for a request and for an answer. It allows some thousand volumes. */
export const BODY_LIMIT_BYTES = 512 * 1024;
