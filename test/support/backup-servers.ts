/**
 * Real servers for repositories, each as a process of a lab host. That host needs no plugin, and must stay
 * up: a test that destroys hosts gives the server one of its own.
 */
import { join } from 'node:path';
import { openebs } from './cli.js';
import { condaProgram } from './conda.js';
import { failure, waitFor } from './exec.js';
import type { LabHost, LabProcess } from './lab.js';
import { repository } from './lab-seed.js';

const MINIO_VERSION = '2025.01.20.14.49.07';
const RCLONE_VERSION = '1.73.3';

/**
 * Debian's restic from the built image, for what a user does without the plugin. The path is also valid on
 * lab hosts.
 */
export const plainRestic = join(repository, 'build/image/usr/bin/restic');

/** A place for a repository, and what `backup repo add` needs for it. */
export interface RepositoryPlace {
  readonly url: string;
  readonly credentials: { readonly user?: string; readonly secret?: string; readonly sshKey?: string };
}

/** A server that a test can stop, and start again with the same data. */
export interface BackupServer extends RepositoryPlace {
  /** Where its host has the data. */
  readonly directory: string;
  stop(): Promise<void>;
  /** @param args more arguments, such as `--append-only` for the REST server */
  start(...args: string[]): Promise<void>;
}

type Control = Pick<BackupServer, 'start' | 'stop'>;

/** `ready` is a shell command that succeeds once the server answers. */
async function startServer(host: LabHost, command: readonly string[], ready: string): Promise<Control> {
  let server: LabProcess | undefined;
  const start = async (...args: string[]) => {
    server = host.spawn('env', [...command, ...args]);
    await waitFor('the server answers', async () => (await host.shell(ready)).code === 0).catch(
      (cause: unknown) => {
        throw new Error(`the server has not started:\n${server?.output() ?? ''}`, { cause });
      },
    );
  };
  await start();
  return { start, stop: async () => server?.stop() };
}

const listensOn = (port: number) => `ss -Hltn 'sport = :${String(port)}' | grep -q .`;

/** Starts MinIO. restic creates the bucket. Needs micromamba (`whyNoConda`). */
export async function startS3Server(host: LabHost): Promise<BackupServer> {
  const minio = await condaProgram('minio-server', MINIO_VERSION, 'minio');
  const credentials = { user: 'lab-access-key', secret: 'lab/s3+secret=key' };
  const [directory, address] = ['/var/lib/s3-server', `${host.address}:9000`];
  const environment = [`MINIO_ROOT_USER=${credentials.user}`, `MINIO_ROOT_PASSWORD=${credentials.secret}`];
  const quiet = ['MINIO_BROWSER=off', 'MINIO_UPDATE=off', 'HOME=/run/s3-server'];
  const control = await startServer(
    host,
    [...environment, ...quiet, minio, 'server', '--address', address, directory],
    `curl -fs --max-time 5 --noproxy '*' http://${address}/minio/health/cluster`,
  );
  return { ...control, url: `s3:http://${address}/backups/cluster`, credentials, directory };
}

/** Starts OpenSSH with SFTP for root. */
export async function startSftpServer(host: LabHost): Promise<BackupServer> {
  const directory = '/var/lib/sftp-server';
  const sshKey = await host.shellOk(`
    mkdir -p ${directory} /run/sshd && cd ${directory}
    for key in host user; do ssh-keygen -q -t ed25519 -N '' -f $key; done
    cat user`);
  const settings = [
    `ListenAddress=${host.address}:2222`,
    `HostKey=${directory}/host`,
    `AuthorizedKeysFile=${directory}/user.pub`,
    ...['StrictModes=no', 'PasswordAuthentication=no', 'PidFile=none', 'Subsystem=sftp internal-sftp'],
  ];
  const command = ['/usr/sbin/sshd', '-De', '-f', '/dev/null', ...settings.map((one) => `-o${one}`)];
  const control = await startServer(host, command, listensOn(2222));
  const url = `sftp://root@${host.address}:2222/${directory}/repository`;
  return { ...control, url, credentials: { sshKey }, directory };
}

/** Returns the path of rclone. Needs micromamba (`whyNoConda`). */
export function rcloneProgram(): Promise<string> {
  return condaProgram('rclone', RCLONE_VERSION);
}

/** Starts rclone as restic's REST server. Needs micromamba (`whyNoConda`). */
export async function startRestServer(host: LabHost): Promise<BackupServer> {
  const rclone = await rcloneProgram();
  const credentials = { user: 'lab', secret: 'lab:rest@secret/$&' };
  const [directory, address] = ['/var/lib/rest-server', `${host.address}:8000`];
  const environment = [`RCLONE_USER=${credentials.user}`, `RCLONE_PASS=${credentials.secret}`];
  const command = [...environment, rclone, 'serve', 'restic', '--config=', '--addr', address, directory];
  const control = await startServer(host, command, listensOn(8000));
  return { ...control, url: `rest:http://${address}/cluster`, credentials, directory };
}

/** Creates a directory on a host, which needs no server. */
export async function makeDirectoryPlace(host: LabHost, url = '/var/lib/backups'): Promise<RepositoryPlace> {
  await host.shellOk(`mkdir -p ${url}`);
  return { url, credentials: {} };
}

/**
 * Writes the secrets of a place to files on a host, and returns the options of `backup repo add` that name
 * them.
 */
export async function loginOptions(host: LabHost, { credentials }: RepositoryPlace): Promise<string> {
  const { secret, sshKey, user } = credentials;
  await host.shellOk('cat > /run/repository-secret', { input: sshKey ?? secret ?? '' });
  if (sshKey !== undefined) return '--ssh-key /run/repository-secret';
  return user === undefined ? '' : `--user ${user} --secret-file /run/repository-secret`;
}

/**
 * Runs `backup repo add` on a host with the CLI, and returns the password. With a password, the repository
 * must exist.
 */
export async function addRepository(
  host: LabHost,
  name: string,
  place: RepositoryPlace,
  password?: string,
): Promise<string> {
  const opening = password === undefined ? '' : '--password-file -';
  const words = `backup repo add ${name} ${place.url} ${await loginOptions(host, place)} ${opening}`;
  const result = await openebs(host, words, password);
  if (result.code !== 0) throw new Error(failure(`docker openebs ${words}`, result));
  return password ?? /^Password: (\S+)$/m.exec(result.stdout)![1]!;
}
