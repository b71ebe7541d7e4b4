/**
 * Generates secrets. Also finds probable secrets by their name or form, to keep them out of places that many
 * people can read.
 */
import { randomBytes } from 'node:crypto';

/** More than CHAP's 16-byte digest can use. As text it stays below tgt's limit of 255 characters. */
const SECRET_BYTES = 24;

/** Generates a random secret that is safe in URLs and file names. */
export function newSecret(): string {
  return randomBytes(SECRET_BYTES).toString('base64url');
}

const NAME = /secret|passw|passphrase|token|credential|private_?key|api_?key/i;
const URL_WITH_PASSWORD = /(:\/\/[^/\s:@]*:)[^/\s]+@/;

/** True if the name of a label or variable suggests a secret, such as `DB_PASSWORD`. */
export function isSecretName(name: string): boolean {
  return NAME.test(name);
}

/** True if the name suggests a secret, or if the value is a URL with a password. */
export function isSecret(name: string, value: string): boolean {
  return isSecretName(name) || URL_WITH_PASSWORD.test(value);
}

const COMMAND_NAME = /(^|[._-])(cmd|command|commands|exec|script|hook|run|pre|post)([._-]|$)/i;
/** A command with arguments has a space, a part of the shell's syntax, or the form of a JSON list. */
const COMMAND_VALUE = /[\s$;|]|^\[/;

/** True for a label that may be a command for some tool. Commands often contain a password. */
export function mayBeCommand(name: string, value: string): boolean {
  return COMMAND_NAME.test(name) || COMMAND_VALUE.test(value);
}

/** Replaces the password in each URL by `***`. */
export function withoutPassword(text: string): string {
  return text.replace(new RegExp(URL_WITH_PASSWORD, 'g'), '$1***@');
}
