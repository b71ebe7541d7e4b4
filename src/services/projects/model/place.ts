/** What the plugin knows about the data of a project. Nothing here is a secret. */
import { z } from 'zod';

export const placeMountShape = z.object({ service: z.string(), target: z.string(), isReadOnly: z.boolean() });
/** How a service uses a place. */
export type PlaceMount = z.infer<typeof placeMountShape>;

export const placeShape = z.object({
  /**
   * - `volume`: an openebs volume of the project.
   * - `borrowed volume`: it belongs to another project, or the project only reads it.
   * - `local volume`: one of Docker's own driver, also a network share.
   * - `foreign volume`: one of any other driver.
   * - `directory`: a path of the host to which a container can write. It can also be a single file.
   * - `inner disk`: a disk or a share that is mounted inside of a volume, at the volume's path.
   * - `definition`: a small read-only path. The definition has its files.
   * - `project files`: the directory of the project, its git checkout, a build context, or a large read-only
   *   path in that directory.
   * - `unsaved files`: what backups leave out of that directory or checkout, such as a large archive.
   * - `read-only`: a large read-only path elsewhere, such as a media library that something else fills.
   * - `missing file`: the definition should have it, and does not.
   * - `unparsed file`: it has an error or exceeds a limit, so the definition may lack what it names.
   * - `shell variable`: a container has a value that only the user's shell has given Compose.
   * - `no data`: a socket, a device, a file of the system, or memory.
   */
  kind: z.enum([
    'volume',
    'borrowed volume',
    'local volume',
    'foreign volume',
    'directory',
    'inner disk',
    'definition',
    'project files',
    'unsaved files',
    'read-only',
    'missing file',
    'unparsed file',
    'untrusted path',
    'shell variable',
    'no data',
  ]),
  /** The name of the volume or the variable, or the path on the host. */
  source: z.string(),
  /**
   * What users type for it: the source; the path of a volume that is mounted at one; or `SERVICE:TARGET` for
   * an anonymous volume, whose name changes.
   */
  key: z.string(),
  mounts: z.array(placeMountShape),
  /** The user does not want it protected. */
  isLeftOut: z.boolean(),
  /** Docker mounts this local volume from elsewhere, such as an NFS server. */
  isShare: z.boolean().optional(),
  /** For a directory to which a local volume is bound: the name of that volume. */
  volume: z.string().optional(),
  /** A file that shows that it has a database. */
  database: z.string().optional(),
  /** Snapshots have the files of this directory, as of the last scan or snapshot. */
  isSmall: z.boolean().optional(),
  /** A backup stops its containers while it reads the place. */
  stopsForBackup: z.boolean(),
  /** Only services without a container mount it, such as those with a profile. So it may not exist. */
  isOnlyDeclared: z.boolean().optional(),
  /** It is in the directory or the checkout of the project, and neither a container nor a build uses it. */
  isUnused: z.boolean().optional(),
  /** Why no backup has it, or all of it. */
  reason: z.string().optional(),
});
/** A place where a project keeps data, or that it mounts. */
export type Place = z.infer<typeof placeShape>;
