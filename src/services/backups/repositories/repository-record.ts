/** The format of the record of a backup repository. admin/redact.ts lists its secret fields. */
import { z } from 'zod';
import { type Codec, codec } from '../../../cluster/state/codec.js';

export const repositoryNamePattern = /^[a-z0-9][a-z0-9_.-]{0,62}$/;

/** One line: a line break would add a setting to the file that restic reads. */
const line = z.string().regex(/^[^\p{Cc}]{1,2000}$/u);
const pem = z.string().min(1).max(20_000);

/** What the server of a repository asks for. */
export const credentialsShape = z.strictObject({
  /** S3: the ID of the access key. REST: the user. */
  user: line.optional(),
  /** S3: the secret key. REST: the user's password. */
  secret: line.optional(),
  /** SFTP: a private key without a passphrase. */
  sshKey: pem.optional(),
});

/** The fields that say how restic reaches and opens a repository. */
export const repositoryAccessShape = z.object({
  name: z.string().regex(repositoryNamePattern),
  /** In restic's syntax. It has no login. Events and errors show `publicUrlOf` it. */
  url: line,
  /** Encrypts the repository. */
  password: line,
  credentials: credentialsShape,
  /** SFTP: the server's public keys, as lines of known_hosts. */
  hostKeys: pem.optional(),
  /** S3 and REST: the authority of the server's certificate, if it is not a public one. */
  authority: pem.optional(),
  /** S3. */
  region: z
    .string()
    .regex(/^[A-Za-z0-9_-]{1,64}$/)
    .optional(),
  /** Bytes a second, for each job; missing or 0: no limit. */
  uploadLimit: z.int().nonnegative().optional(),
  downloadLimit: z.int().nonnegative().optional(),
});

export const repositoryRecord = codec('repository', {
  ...repositoryAccessShape.shape,
  /** restic's ID of the repository. */
  id: z.string().regex(/^[0-9a-f]{64}$/),
  /** The repository with the lowest rank is the default one. */
  rank: z.int(),
  /** The host that has added it. A directory may exist only there. */
  node: z.string(),
  /** RFC 3339. */
  createdAt: z.string(),
});

/** A place for backups. */
export type RepositoryRecord = typeof repositoryRecord extends Codec<infer Value> ? Value : never;
