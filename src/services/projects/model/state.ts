/** The identity of a project, and what root has agreed to. Nothing here is a secret. */
import path from 'node:path';
import { z } from 'zod';
import { isWithin } from '../../../lib/paths.js';
import { Format } from '../../../lib/formats/format.js';
import { knownVolumeShape, lossShape } from './loss.js';

const overrideFileShape = z.object({
  path: z.string(),
  directories: z.array(z.object({ path: z.string(), volume: z.string() })),
});

/** A Compose file that gives services their volumes, and the directories that these volumes have replaced. */
export type OverrideFile = z.infer<typeof overrideFileShape>;

export const protectionShape = z.object({
  /** When the user has last changed it, RFC 3339. */
  since: z.string(),
  /** `snapshots`, and the options of later services, such as `backup`. */
  options: z.record(z.string(), z.string()),
  /** The keys of the places that stay as they are. An untrusted path among them is accepted. */
  kept: z.array(z.string()),
  /** The keys of the places that are left out. */
  excluded: z.array(z.string()),
  /** The keys of the places that it has turned into volumes. */
  converted: z.array(z.string()),
  /** The keys of the places with a database that its plan has shown to stay without undo. */
  unconverted: z.array(z.string()).optional(),
  /** Only in a protection that commit 87e67408 has made (protection/override-file.ts). */
  overrideFile: overrideFileShape.optional(),
  /** The directory of the project, as these paths have it. */
  directory: z.string().optional(),
});

/** What the user has asked for with `project protect`. */
export type Protection = z.infer<typeof protectionShape>;

/** Returns the protection of a project whose directory was moved, or restored elsewhere. */
export function inDirectory(protection: Protection, directory: string): Protection {
  const { converted, directory: from = directory, excluded, kept, overrideFile, unconverted } = protection;
  const moved = (key: string) => (isWithin(key, from) ? path.join(directory, path.relative(from, key)) : key);
  return {
    ...protection,
    kept: kept.map(moved),
    excluded: excluded.map(moved),
    converted: converted.map(moved),
    ...(unconverted && { unconverted: unconverted.map(moved) }),
    ...(overrideFile && {
      overrideFile: {
        path: moved(overrideFile.path),
        directories: overrideFile.directories.map((one) => ({ ...one, path: moved(one.path) })),
      },
    }),
    directory,
  };
}

export const pathChangeShape = z.object({
  path: z.string(),
  /** The real path to which root has agreed; null if the path is new. */
  agreed: z.string().nullable(),
  /** Its real path now. */
  now: z.string(),
});

/** A file or a place that is not where root has agreed to. */
export type PathChange = z.infer<typeof pathChangeShape>;

const spanShape = z.object({ from: z.iso.datetime(), to: z.iso.datetime() });

/** The time after `from`, and up to `to`. */
export type Span = z.infer<typeof spanShape>;

const ownDirectoriesShape = z.object({
  /** The directory that the project had then. */
  of: z.string(),
  /** That one, and its git checkout, unless they are other places. */
  paths: z.array(z.string()),
  /** What no backup has of them, each with a clause that says why. */
  unsaved: z.array(z.object({ path: z.string(), reason: z.string() })),
});

/** The directories that have the files of a project which nothing mounts. */
export type OwnDirectories = z.infer<typeof ownDirectoriesShape>;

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
  /** When it was last restored while no other host that answers had it (hosts/restores.ts). RFC 3339. */
  restoredAloneAt: z.string().optional(),
  protection: protectionShape.optional(),
  /** The last times that the user has taken back by a rollback or a restore, the oldest first. */
  rolledBack: z.array(spanShape).optional(),
  /** A path -> the real path to which root has agreed (agreed-paths.ts). They never leave this host. */
  realPaths: z.record(z.string(), z.string()).optional(),
  /** Where reality differs from these, as of the last inspection. Never empty. */
  changedPaths: z.array(pathChangeShape).optional(),
  /** At their last reading, its files named an untrusted path that the stored definition does not have. */
  hasUntrustedEdits: z.literal(true).optional(),
  /** The source of a place -> a file that shows that it has a database, as of the last scan. */
  databases: z.record(z.string(), z.string()),
  /** The source of a database that is mounted alone -> its log in a container, as of the last scan. */
  unmountedLogs: z.record(z.string(), z.string()).optional(),
  /** The sources of the places that snapshots have as files, as of the last scan or snapshot. */
  smallDirectories: z.array(z.string()).optional(),
  /** The volumes that have, or had, its data. They never leave this host. */
  knownVolumes: z.array(knownVolumeShape).optional(),
  /** What it has lost, as of the last inspection (losses/review.ts). */
  losses: z.array(lossShape).optional(),
  /** The IDs of the losses that root has accepted. */
  acceptedLosses: z.array(z.string()).optional(),
  /** As of the last scan (places/measurement.ts). */
  ownDirectories: ownDirectoriesShape.optional(),
  /** When (RFC 3339) and why the last scheduled snapshot was not taken. */
  snapshotSkip: z.object({ at: z.string(), reason: z.string() }).optional(),
});

/** What a host remembers about a project besides its definition. */
export type ProjectState = z.infer<typeof projectStateShape>;
export const stateFormat = new Format('project state', projectStateShape);
