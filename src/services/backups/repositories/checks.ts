/** Validates the settings of a repository, without connecting to it. */
import { AppError } from '../../../errors.js';
import type { RepositoryAccess } from '../restic/access.js';
import { type Location, parseLocation } from '../restic/location.js';

/** The options of the command that each kind of repository needs, and the others that it takes. */
const OPTIONS: Readonly<Record<Location['kind'], { needs: readonly string[]; takes: readonly string[] }>> = {
  directory: { needs: [], takes: [] },
  s3: { needs: ['--user', '--secret-file'], takes: ['--ca-file', '--region'] },
  rest: { needs: [], takes: ['--user', '--secret-file', '--ca-file'] },
  sftp: { needs: ['--ssh-key'], takes: ['--known-hosts'] },
};

/** An uninstallation can delete these, and the repository with them. */
const UNSAFE_DIRECTORY = /^\/(?:$|(?:var\/lib\/openebs|run|var\/run|proc|sys|dev)(?:\/|$))/;

/**
 * Checks that the settings fit the kind of repository, and returns them with the URL in its usual form.
 * @throws `invalid_argument`
 */
export function checkAccess(access: RepositoryAccess): RepositoryAccess {
  const location = parseLocation(access.url);
  const problem = findOptionProblem(access, location);
  if (problem !== null) throw new AppError('invalid_argument', `repository ${access.name}: ${problem}`);
  if (location.kind !== 'directory') return access;
  if (!UNSAFE_DIRECTORY.test(location.path)) return { ...access, url: location.path };
  const text = `${location.path} belongs to the system or to the plugin: use a directory on another disk, such as /mnt/backups`;
  throw new AppError('invalid_argument', `repository ${access.name}: ${text}`);
}

function findOptionProblem(access: RepositoryAccess, { kind }: Location): string | null {
  const { secret, sshKey, user } = access.credentials;
  const values = {
    '--user': user,
    '--secret-file': secret,
    '--ssh-key': sshKey,
    '--known-hosts': access.hostKeys,
    '--ca-file': access.authority,
    '--region': access.region,
  };
  const given = Object.entries(values).flatMap(([option, value]) => (value === undefined ? [] : [option]));
  const { needs, takes } = OPTIONS[kind];
  const surplus = given.find((option) => !needs.includes(option) && !takes.includes(option));
  if (surplus !== undefined) return `the kind ${kind} does not take ${surplus}: leave it out`;
  if (needs.some((option) => !given.includes(option))) return `the kind ${kind} needs ${needs.join(' and ')}`;
  if ((user === undefined) !== (secret === undefined)) return 'give both --user and --secret-file';
  return sshKey?.includes('PRIVATE KEY') === false
    ? '--ssh-key needs the private key, not the public one'
    : null;
}
