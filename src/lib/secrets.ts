/** Generates secrets, and keeps passwords out of messages about URLs. */
import { randomBytes } from 'node:crypto';

/** More than CHAP's 16-byte digest can use. As text it stays below tgt's limit of 255 characters. */
const SECRET_BYTES = 24;

/** Generates a random secret that is safe in URLs and file names. */
export function newSecret(): string {
  return randomBytes(SECRET_BYTES).toString('base64url');
}

/** Replaces the password in each URL by `***`. */
export function withoutPassword(text: string): string {
  return text.replaceAll(/(:\/\/[^/\s:@]*:)[^/\s]+@/g, '$1***@');
}
