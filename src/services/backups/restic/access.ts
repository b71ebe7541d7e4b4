/** What a job needs to reach a repository. Each secret goes into a file. */
import type { z } from 'zod';
import type { JobFile, JobMount } from '../../../dataplane/jobs/jobs.js';
import type { repositoryAccessShape } from '../repositories/repository-record.js';
import { parseLocation } from './location.js';

/** A repository that may have no record yet. */
export type RepositoryAccess = z.infer<typeof repositoryAccessShape>;

/** The part of a job that depends on the repository. */
export interface JobAccess {
  /** Options of restic. */
  readonly options: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
  readonly files: readonly JobFile[];
  readonly mounts: readonly JobMount[];
  readonly capabilities: readonly string[];
  readonly hasNetwork: boolean;
}

/** What differs between the kinds of repositories. */
interface Backend extends Partial<JobAccess> {
  /** As restic gets it. */
  readonly url: string;
}

/** Where a job sees a repository that is a directory. */
export const REPOSITORY_MOUNT = '/repository';

const secretFile = (name: string, content: string): JobFile => ({ path: `/secrets/${name}`, content });

/** Returns what a job needs for this repository. */
export function accessOf(repository: RepositoryAccess, writes: boolean): JobAccess {
  const { url, options = [], files = [], ...backend } = backendOf(repository, writes);
  const { authority, downloadLimit, password, uploadLimit } = repository;
  const given = [
    ['--repository-file', secretFile('url', url)],
    ['--password-file', secretFile('password', password)],
    ...(authority === undefined ? [] : [['--cacert', secretFile('authority', authority)] as const]),
  ] as const;
  return {
    environment: {},
    mounts: [],
    capabilities: [],
    hasNetwork: true,
    ...backend,
    options: [
      ...given.map(([option, file]) => `${option}=${file.path}`),
      ...limitOption('--limit-upload', uploadLimit),
      ...limitOption('--limit-download', downloadLimit),
      ...options,
    ],
    files: [...given.map(([, file]) => file), ...files],
  };
}

/** restic counts KiB a second. */
function limitOption(option: string, bytesPerSecond = 0): string[] {
  return bytesPerSecond === 0 ? [] : [`${option}=${String(Math.ceil(bytesPerSecond / 1024))}`];
}

function backendOf(repository: RepositoryAccess, writes: boolean): Backend {
  const location = parseLocation(repository.url);
  switch (location.kind) {
    case 'directory':
      return {
        url: REPOSITORY_MOUNT,
        mounts: [{ source: location.path, target: REPOSITORY_MOUNT, isReadOnly: !writes }],
        // The directory can belong to any user.
        capabilities: ['DAC_OVERRIDE'],
        hasNetwork: false,
      };
    case 's3':
      return s3Backend(repository);
    case 'rest':
      return restBackend(repository);
    case 'sftp':
      return sftpBackend(repository);
  }
}

function s3Backend({ credentials: { secret = '', user = '' }, region, url }: RepositoryAccess): Backend {
  const file = secretFile(
    's3',
    `[default]\naws_access_key_id = ${user}\naws_secret_access_key = ${secret}\n`,
  );
  return {
    url,
    options: region === undefined ? [] : [`--option=s3.region=${region}`],
    environment: { AWS_SHARED_CREDENTIALS_FILE: file.path },
    files: [file],
  };
}

function restBackend({ credentials: { secret = '', user }, url }: RepositoryAccess): Backend {
  if (user === undefined) return { url };
  const login = `${encodeURIComponent(user)}:${encodeURIComponent(secret)}@`;
  return { url: url.replace('://', () => `://${login}`) };
}

function sftpBackend({ credentials: { sshKey = '' }, hostKeys = '', url }: RepositoryAccess): Backend {
  // ssh rejects a key without a line break at its end.
  const key = secretFile('ssh-key', `${sshKey.trim()}\n`);
  const knownHosts = secretFile('known-hosts', hostKeys);
  const settings = [
    `IdentityFile ${key.path}`,
    `UserKnownHostsFile ${knownHosts.path}`,
    'StrictHostKeyChecking yes',
    'UpdateHostKeys no',
    'BatchMode yes',
    'ConnectTimeout 30',
    // Without these, a lost server would hold the job for hours.
    'ServerAliveInterval 15',
    'ServerAliveCountMax 8',
  ];
  const config = secretFile('ssh-config', `${settings.join('\n')}\n`);
  return { url, options: [`--option=sftp.args=-F ${config.path}`], files: [key, knownHosts, config] };
}

/** Replaces each secret of the repository in a text of restic or of a server. */
export function withoutSecrets(text: string, { credentials, password, url }: RepositoryAccess): string {
  const { secret = '' } = credentials;
  // As in `publicUrlOf`.
  const withoutPaths = url.startsWith('rest:')
    ? text.replaceAll(/(https?:\/\/[^/\s]*\/)[^\s"]+/g, '$1...')
    : text;
  return [password, secret, encodeURIComponent(secret)]
    .filter((one) => one !== '')
    .reduce((rest, one) => rest.replaceAll(one, '***'), withoutPaths);
}
