/**
 * Reads the URL of a repository. It has restic's syntax, so that users can give the same one to plain restic.
 */
import path from 'node:path';
import { AppError } from '../../../errors.js';

/** Where a repository is. */
export type Location =
  | { readonly kind: 'directory'; readonly path: string }
  | { readonly kind: 's3' | 'rest' }
  | { readonly kind: 'sftp'; readonly host: string; readonly port: string };

const EXAMPLES =
  'use /DIRECTORY, s3:https://HOST/BUCKET, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH or rest:https://HOST/PATH';
/** Neither a user nor a host begins with a dash, which ssh would take for an option. */
const USER = String.raw`\w[\w.-]*`;
const HOST = String.raw`\w[\w.-]*`;
const SFTP_FORMS = [
  new RegExp(String.raw`^sftp://${USER}@(?<host>${HOST}|\[[0-9a-fA-F:]+\])(?::(?<port>\d{1,5}))?/.`),
  new RegExp(`^sftp:${USER}@(?<host>${HOST}):.`),
];
/** Matches a URL that contains a login. */
const WITH_PASSWORD = /^(?:s3|rest):.*@|^sftp:(?:\/\/)?[^/:@]*:[^/]*@/;

/**
 * Checks a URL, and says where it points.
 * @throws `invalid_argument`, without the URL: it may contain a secret
 */
export function parseLocation(url: string): Location {
  if (WITH_PASSWORD.test(url))
    throw invalid('it contains a login, which others could see: give it with --user and --secret-file');
  if (url.startsWith('/')) return { kind: 'directory', path: path.resolve(url) };
  if (/^s3:(?:https?:\/\/)?[^/\s]+\/[^/\s]+/.test(url)) return { kind: 's3' };
  if (/^rest:https?:\/\/\S+$/.test(url) && URL.canParse(url.slice('rest:'.length))) return { kind: 'rest' };
  const sftp = SFTP_FORMS.map((form) => form.exec(url)?.groups).find((groups) => groups !== undefined);
  if (!sftp) throw invalid(EXAMPLES);
  const { host = '', port = '22' } = sftp;
  return { kind: 'sftp', host: host.replace(/^\[|\]$/g, ''), port };
}

/**
 * Returns what events and errors may say of a URL. The path of a REST server can be all that a client
 * needs to know, and a query can have a token.
 */
export function publicUrlOf(url: string): string {
  const [, server, rest] = /^(rest:https?:\/\/[^/?#]*\/?|s3:[^?#]*)(.*)$/s.exec(url) ?? [];
  return server === undefined || rest === '' ? url : `${server}...`;
}

function invalid(remedy: string): AppError {
  return new AppError('invalid_argument', `invalid URL of a repository: ${remedy}`);
}
