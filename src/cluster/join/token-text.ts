/** The text of a join token. It allows a host to join, and gives no other access. */
import { hash, randomBytes } from 'node:crypto';
import { z } from 'zod';
import { AppError } from '../../errors.js';

const shape = z.object({
  /** `host:port` */
  addresses: z.array(z.string().min(3).max(300)).max(16).readonly(),
  /** SHA-256 of the authority's certificate (DER), hexadecimal. */
  authority: z.string().regex(/^[0-9a-f]{64}$/),
  id: z.string().regex(/^[a-z0-9]{8,32}$/),
  secret: z.string().regex(/^[A-Za-z0-9_-]{20,100}$/),
});
export type JoinToken = z.infer<typeof shape>;

const PREFIX = 'openebs-join-1-';
const SUM_LENGTH = 8;

/** Creates the ID of a token, which is not secret. */
export function newTokenId(): string {
  return randomBytes(6).toString('hex');
}

/** Returns the text of a token, with a checksum. */
export function formatToken(token: JoinToken): string {
  const body = Buffer.from(JSON.stringify(token)).toString('base64url');
  return `${PREFIX}${body}-${hash('sha256', body).slice(0, SUM_LENGTH)}`;
}

/**
 * Parses the text of a token.
 * @throws AppError `invalid_argument`; the message never contains the text, because it is a secret
 */
export function parseToken(given: string): JoinToken {
  const text = given.trim();
  if (!text.startsWith('openebs-join-')) throw invalidToken('it does not start with openebs-join-');
  if (!text.startsWith(PREFIX))
    throw invalidToken('it is from another version of the plugin, so install the same version on both hosts');
  const [, body = '', sum = ''] = /^openebs-join-1-([A-Za-z0-9_-]+)-([0-9a-f]+)$/.exec(text) ?? [];
  if (sum.length !== SUM_LENGTH || !hash('sha256', body).startsWith(sum))
    throw invalidToken('it is incomplete or was changed');
  try {
    return shape.parse(JSON.parse(Buffer.from(body, 'base64url').toString('utf8')));
  } catch {
    throw invalidToken('its content is wrong');
  }
}

function invalidToken(why: string): AppError {
  return new AppError(
    'invalid_argument',
    `invalid join token: ${why}. Copy the whole token that "docker openebs cluster token create" prints on a host of the ` +
      'cluster',
  );
}
