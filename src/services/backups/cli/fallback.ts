/** Says what is left of a volume if its pool is lost. */
import type { NodeMessage, VolumeMessage } from '../../../admin/messages.js';
import type { Code } from '../../../lib/finding-codes.js';
import type { RepositoryView } from '../repositories/repository-service.js';

/**
 * - `none`: nothing, because it has no backup.
 * - `unreliable`: a backup that has failed its verification, or whose repository is unknown.
 * - `nearby`: a backup in a directory, which may be on the same host, or on a server with the name or address
 *   of that host.
 * - `server`: a backup on another server.
 */
export type FallbackKind = 'none' | 'unreliable' | 'nearby' | 'server';

const UNRELIABLE: readonly Code[] = ['verification-failed', 'repository-damaged'];

/** The loopback addresses, and Docker's default bridge. */
const ON_EACH_HOST = /^(localhost$|::1$|127\.|172\.17\.)/i;

export function fallbackKindOf(
  { backupProblems = [], lastBackupAt, lastBackupIn }: VolumeMessage['status'],
  repositories: readonly RepositoryView[],
  storing: Pick<NodeMessage, 'address' | 'hostname'> | undefined,
): FallbackKind {
  if (lastBackupAt === undefined) return 'none';
  const repository = repositories.find(({ name }) => name === lastBackupIn);
  if (!repository || backupProblems.some(({ code }) => UNRELIABLE.includes(code))) return 'unreliable';
  return repository.kind === 'directory' || isOwnServer(serverOf(repository.url), storing)
    ? 'nearby'
    : 'server';
}

function isOwnServer(server: string, host: Pick<NodeMessage, 'address' | 'hostname'> | undefined): boolean {
  const withoutDomain = (name = '') => name.toLowerCase().split('.')[0];
  return (
    ON_EACH_HOST.test(server) ||
    server === host?.address ||
    withoutDomain(server) === withoutDomain(host?.hostname)
  );
}

/**
 * Returns the name or address in a URL of restic, such as `s3:https://host/bucket` or `sftp:user@host:/path`.
 */
function serverOf(url: string): string {
  const [, ipv6, name = ''] = /^\w+:(?:(?:https?:)?\/\/)?(?:[^@/]*@)?(?:\[(.*?)\]|([^:/]*))/.exec(url) ?? [];
  return ipv6 ?? name;
}
