/** The format of the record of a Ceph pool. admin/redact.ts lists its field `secret`. */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import { type Codec, codec } from './codec.js';

/** These values become arguments of programs that run as root, and lines of ceph.conf. */
const cephName = /^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$/;
const nameRule = 'use letters, digits, "_", "." and "-"';

/** The fields that say how a client reaches the pool. `CephPool` describes them. */
export const cephPoolShape = z.object({
  name: z.string().regex(poolPattern),
  fsid: z.string().regex(/^([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$/, 'not a UUID'),
  monitors: z
    .array(z.string().regex(/^[A-Za-z0-9[][A-Za-z0-9_.:,/[\]-]{0,400}$/, 'not the address of a monitor'))
    .min(1)
    .max(32)
    .readonly(),
  user: z.string().regex(cephName, nameRule),
  /** The user's key. */
  secret: z.string().regex(/^[A-Za-z0-9+/]{20,400}={0,2}$/, 'not a key of Ceph'),
  rbdPool: z.string().regex(cephName, nameRule),
  namespace: z.union([z.literal(''), z.string().regex(cephName, nameRule)], nameRule),
  replicated: z.object({ drainPort: z.int().min(1024).max(65_535) }).optional(),
});

export const cephPoolRecord = codec('Ceph pool', {
  ...cephPoolShape.shape,
  /** Volumes without the option `pool` go here. At most one record has it. */
  isDefault: z.boolean().optional(),
});

export type CephPoolRecord = typeof cephPoolRecord extends Codec<infer Value> ? Value : never;
