/** Turns what restic says about a failure into an error with a cause and a remedy. */
import { asObject, asText, parseJson } from '../../../lib/json.js';
import { plain, quote } from '../../../lib/text.js';
import { DATA_PATH } from '../format.js';
import { MAX_BACKUPS } from '../limits.js';
import { REPOSITORY_MOUNT, type RepositoryAccess, withoutSecrets } from './access.js';
import { publicUrlOf } from './location.js';
import { RepositoryError, type RepositoryProblem } from './restic.js';

/** Which repository a host has tried to use. */
export interface RepositoryAttempt {
  readonly repository: RepositoryAccess;
  /** Name of the host. */
  readonly host: string;
}

const BY_EXIT_CODE: Readonly<Record<number, RepositoryProblem>> = {
  3: 'incomplete',
  10: 'missing',
  11: 'locked',
  12: 'wrong password',
};

const DAMAGE =
  /ciphertext verification failed|invalid data returned|not found in (?:repository|index)|is damaged|contains errors|hash does not match|too short|Unknown blob|^pack [0-9a-f]+: |Load\(<(?:data|index)\/.*(?:no such file|not exist)/i;

/** Texts of restic, ssh and servers. The first pattern that matches any line decides. */
const BY_TEXT: readonly (readonly [RepositoryProblem, RegExp])[] = [
  // The host's disk is full, not the repository.
  ['failed', / \/cache\/.*no space left/],
  ['full', /no space left|quota exceeded|insufficient storage|\(507\)|minimum free (?:drive|disk)/i],
  [
    'append-only',
    /Remove\(<(?:snapshot|data|index)\/.*(?:\(403\)|access denied|forbidden|not permitted|WORM)/i,
  ],
  ['missing', /bucket does not exist|bucket not found/i],
  ['unreachable', /subprocess ssh: (?:ssh: |Host key verification failed|.*Permission denied)/],
  [
    'unreachable',
    /dial tcp|connection (?:refused|reset|lost|timed out)|timeout|no route to host|sftp session|ssh command exited|x509:|tls:|\((?:40[13]|50[234])\)|access denied|forbidden|signature|access key/i,
  ],
  ['damaged', DAMAGE],
];

const MAX_DETAIL_CHARS = 400;
const MAX_PATH_CHARS = 300;

/** Returns the text of a line of restic's standard error, which is JSON for some errors. */
export function textOfErrorLine(line: string): string {
  const [text, item] = [messageOf(line), asText(asObject(parseJson(line))['item'])];
  return text.includes(item) ? text : `${item}: ${text}`;
}

function messageOf(line: string): string {
  const { error, message } = asObject(parseJson(line));
  return asText(message) || asText(asObject(error)['message']) || line;
}

/** Leaves out the path of a restored or checked file, whose name could match any of the patterns. */
function causeOf(line: string): string {
  return messageOf(line)
    .replace(/ \/target\/.*: /s, ' ')
    .replace(/ (?:file|dir) ".*" /, ' ');
}

/** True for a line of standard error that says that the repository has lost data. */
export function showsDamage(line: string): boolean {
  return DAMAGE.test(causeOf(line));
}

/** Finds the problem in the lines of standard error. `code` is null if the plugin has ended restic. */
export function failureOf(
  attempt: RepositoryAttempt,
  code: number | null,
  lines: readonly string[],
): RepositoryError {
  const texts = lines.map(textOfErrorLine);
  const byCode = BY_EXIT_CODE[code ?? 0];
  if (byCode) return repositoryError(attempt, byCode, byCode === 'locked' ? texts.join(' ') : '');
  for (const [problem, pattern] of BY_TEXT) {
    const line = lines.find((one) => pattern.test(causeOf(one)));
    if (line !== undefined) return repositoryError(attempt, problem, textOfErrorLine(line));
  }
  const detail = texts.slice(-3).join(' ') || `exit code ${String(code)}`;
  return repositoryError(attempt, code === null ? 'unreachable' : 'failed', detail);
}

/** What restic has said about a file that it has left out of a backup. */
export interface UnreadFile {
  /** The path in the job. */
  readonly path: string;
  readonly cause: string;
}

/** Reads a line of standard error of `backup`. Returns null unless restic has left a file out. */
export function unreadFileOf(line: string): UnreadFile | null {
  const { during, error, item } = asObject(parseJson(line));
  if (during !== 'archival' || isHealed(line)) return null;
  // The message repeats the path, and ends with the cause.
  return { path: asText(item), cause: asText(asObject(error)['message']).split(': ').at(-1) ?? '' };
}

/** restic says this if it cannot delete a file, and can still exit with 0. */
export function isFailedRemoval(line: string): boolean {
  return line.includes('unable to remove');
}

/** True if restic has no space for a file below this directory. */
export function isFullAt(directory: string, line: string): boolean {
  const text = textOfErrorLine(line);
  return text.includes(directory) && text.includes('no space left on device');
}

/** True if restic reports that it has uploaded lost data again. restic counts that as an error. */
export function isHealed(line: string): boolean {
  return /(?:storing the file again|the repository could be damaged, run .*)$/.test(textOfErrorLine(line));
}

/** Creates the error for a backup that lacks files. The volume is the cause, not the repository. */
export function incompleteError(volume: string, first: UnreadFile | undefined): RepositoryError {
  const incomplete = `the backup of ${volume} is incomplete, and does not count`;
  if (first === undefined)
    return new RepositoryError('incomplete', `${incomplete}: restic has saved too few files. Try again`);
  const file = quote(first.path.slice(DATA_PATH.length) || '/', MAX_PATH_CHARS);
  const remedy = 'Rename, replace or delete that in the volume';
  return new RepositoryError(
    'incomplete',
    `${incomplete}: cannot read ${file}: ${plain(first.cause.slice(0, MAX_DETAIL_CHARS))}. ${remedy}`,
  );
}

/** Creates the error for a problem. `detail` is what restic or the server has said. */
export function repositoryError(
  attempt: RepositoryAttempt,
  problem: RepositoryProblem,
  detail = '',
): RepositoryError {
  const { name, url } = attempt.repository;
  const shown = withoutSecrets(detail, attempt.repository)
    .replaceAll(`${REPOSITORY_MOUNT}/`, () => `${url}/`)
    .replaceAll(/\s+/g, ' ')
    .slice(0, MAX_DETAIL_CHARS);
  const [cause, remedy] = wordsFor(attempt)[problem];
  const said = shown === '' ? '' : ` (${plain(shown.trim())})`;
  return new RepositoryError(problem, `repository ${name} ${cause}${said}: ${remedy}`);
}

function wordsFor(
  attempt: RepositoryAttempt,
): Record<RepositoryProblem, readonly [cause: string, remedy: string]> {
  const { host, repository } = attempt;
  const update = `"docker openebs backup repo update ${repository.name}"`;
  return {
    unreachable: [
      `is unreachable from host ${host}, or rejects its login`,
      repository.url.startsWith('sftp:')
        ? `check the server and the network, or give a new --ssh-key or --known-hosts to ${update}`
        : `check the server and the network, or change the login with ${update}`,
    ],
    locked: [
      'is locked',
      'try again when that work has ended. If no restic uses the repository, run "restic unlock --remove-all"',
    ],
    'wrong password': ['has another password', `give the right one to ${update} with --password-file`],
    full: ['is full', 'give it more space, or keep fewer backups'],
    damaged: ['is damaged', `run "docker openebs backup repo repair ${repository.name}"`],
    'append-only': [
      'does not let this cluster delete backups',
      'remove old backups, or repair the repository, with restic on its server',
    ],
    'too many backups': [
      `has more than ${String(MAX_BACKUPS)} backups`,
      'remove old or forged ones with "restic forget". A restore with --at ID still works',
    ],
    missing: [
      `is not at ${publicUrlOf(repository.url)} for host ${host}`,
      repository.url.startsWith('/')
        ? 'mount the same directory there on each host that stores volumes. If its files are lost for good, ' +
          `run "docker openebs backup repo rm ${repository.name} --force", and add it again`
        : `check the server, or give the new URL to ${update}`,
    ],
    incomplete: ['has got an incomplete backup', 'remove that cause, and try again'],
    failed: [`could not be used on host ${host}`, 'remove that cause, and try again'],
  };
}
