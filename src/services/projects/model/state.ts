/** The identity of a project, and what root has agreed to. Nothing here is a secret. */
import { z } from 'zod';
import { placeMountShape } from './place.js';

export const conversionShape = z.object({
  /** The openebs volume that has the data now. */
  volume: z.string(),
  from: z.enum(['directory', 'local volume', 'anonymous volume']),
  /** The path of the directory, or the name of the volume. */
  source: z.string(),
  /** `isDeclared`: the Compose files had this source at this target. A variable of a shell can hide that. */
  mounts: z.array(placeMountShape.extend({ isDeclared: z.boolean().optional() })),
  /** For a local volume that Compose has created: its name in the Compose file. */
  composeKey: z.string().optional(),
});

/** A place that `project protect` has turned into a volume. */
export type Conversion = z.infer<typeof conversionShape>;

export const protectionShape = z.object({
  /** When the user has last changed it, RFC 3339. */
  since: z.string(),
  /** `snapshots`, and the options of later services, such as `backup`. */
  options: z.record(z.string(), z.string()),
  /** The keys of the places that stay as they are. An untrusted path among them is accepted. */
  kept: z.array(z.string()),
  /** The keys of the places that are left out. */
  excluded: z.array(z.string()),
  conversions: z.array(conversionShape),
  /** The path of the file that tells Compose about the conversions. */
  override: z.string().optional(),
  /** The directory of the project, as these paths have it. */
  directory: z.string().optional(),
});

/** What the user has asked for with `project protect`. */
export type Protection = z.infer<typeof protectionShape>;

export const pathChangeShape = z.object({
  path: z.string(),
  /** The real path to which root has agreed; null if the path is new. */
  agreed: z.string().nullable(),
  /** Its real path now. */
  now: z.string(),
});

/** A file or a place that is not where root has agreed to. */
export type PathChange = z.infer<typeof pathChangeShape>;

const hexId = z.string().regex(/^[0-9a-f]{32}$/);

export const projectStateShape = z.object({
  /** Tells this project from others with its name. It stays the same on another host. */
  id: hexId,
  /**
   * The ID of the project with which its backups began. A restored project has a new ID, but this lineage.
   */
  lineage: hexId,
  /** Counts how often the project has changed its host. The highest number marks its newest protection. */
  generation: z.int().positive().optional(),
  protection: protectionShape.optional(),
  /** A path -> the real path to which root has agreed (agreed-paths.ts). They never leave this host. */
  realPaths: z.record(z.string(), z.string()).optional(),
  /** Where reality differs from these, as of the last inspection. Never empty. */
  changedPaths: z.array(pathChangeShape).optional(),
  /** At their last reading, its files named an untrusted path that the stored definition does not have. */
  hasUntrustedEdits: z.literal(true).optional(),
  /** The source of a place -> a file that shows that it has a database, as of the last scan. */
  databases: z.record(z.string(), z.string()),
  /** The sources of the places that snapshots have as files, as of the last scan or snapshot. */
  smallDirectories: z.array(z.string()).optional(),
  /** When (RFC 3339) and why the last scheduled snapshot was not taken. */
  snapshotSkip: z.object({ at: z.string(), reason: z.string() }).optional(),
});

/** What a host remembers about a project besides its definition. */
export type ProjectState = z.infer<typeof projectStateShape>;
