/** Turns what restic says about a failure into an error with a cause and a remedy. */
import { asObject, asText, parseJson } from '../../lib/json.js';
import { plain } from '../../lib/text.js';
import { REPOSITORY_MOUNT, type RepositoryAccess, withoutSecrets } from './access.js';
import { RepositoryError, type RepositoryProblem } from './restic.js';

/** Which repository a host has tried to use. */
export interface Attempt {
  readonly repository: RepositoryAccess;
  /** Name of the host. */
  readonly host: string;
}

const BY_EXIT_CODE: Readonly<Record<number, RepositoryProblem>> = {
  10: 'missing',
  11: 'locked',
  12: 'wrong password',
};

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
  [
    'damaged',
    /ciphertext verification failed|invalid data returned|not found in (?:repository|index)|is damaged|contains errors|hash does not match|too short|Load\(<(?:data|index)\/.*(?:no such file|not exist)/i,
  ],
];

/** restic could not read some files. Their names could match any of the patterns. */
const EXIT_INCOMPLETE = 3;
const MAX_DETAIL_CHARS = 400;

/** Returns the text of a line of restic's standard error, which is JSON for some errors. */
export function textOfErrorLine(line: string): string {
  const { error, item, message } = asObject(parseJson(line));
  const text = asText(message) || asText(asObject(error)['message']) || line;
  return text.includes(asText(item)) ? text : `${asText(item)}: ${text}`;
}

/** Finds the problem in the lines of standard error. `code` is null if the plugin has ended restic. */
export function failureOf(attempt: Attempt, code: number | null, lines: readonly string[]): RepositoryError {
  const texts = lines.map(textOfErrorLine);
  const byCode = BY_EXIT_CODE[code ?? 0];
  if (byCode) return repositoryError(attempt, byCode, byCode === 'locked' ? texts.join(' ') : '');
  for (const [problem, pattern] of code === EXIT_INCOMPLETE ? [] : BY_TEXT) {
    const text = texts.find((one) => pattern.test(one));
    if (text !== undefined) return repositoryError(attempt, problem, text);
  }
  const detail = texts.slice(-3).join(' ') || `exit code ${String(code)}`;
  return repositoryError(attempt, code === null ? 'unreachable' : 'failed', detail);
}

/** Creates the error for a problem. `detail` is what restic or the server has said. */
export function repositoryError(attempt: Attempt, problem: RepositoryProblem, detail = ''): RepositoryError {
  const { name, url } = attempt.repository;
  const shown = withoutSecrets(detail, attempt.repository)
    .replaceAll(`${REPOSITORY_MOUNT}/`, () => `${url}/`)
    .replaceAll(/\s+/g, ' ')
    .slice(0, MAX_DETAIL_CHARS);
  const [cause, remedy] = wordsFor(attempt)[problem];
  const said = shown === '' ? '' : ` (${plain(shown.trim())})`;
  return new RepositoryError(problem, `repository ${name} ${cause}${said}: ${remedy}`);
}

function wordsFor(attempt: Attempt): Record<RepositoryProblem, readonly [cause: string, remedy: string]> {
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
    damaged: ['is damaged', 'run "restic check", which says how to repair it'],
    'append-only': [
      'does not let this cluster delete backups',
      'run "restic forget --prune" with a login that may delete',
    ],
    missing: [
      `is not at ${repository.url} for host ${host}`,
      repository.url.startsWith('/')
        ? 'mount the same directory there on each host that stores volumes'
        : `check the server, or give the new URL to ${update}`,
    ],
    failed: [`could not be used on host ${host}`, 'remove that cause, and try again'],
  };
}
