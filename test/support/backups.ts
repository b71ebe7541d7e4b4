/** Makes backups on lab hosts, and reads them without the plugin. */
import { expect } from 'vitest';
import type { OperationMessage, OperationsMessage } from '../../src/admin/messages.js';
import { addRepository, makeDirectoryPlace, plainRestic } from './backup-servers.js';
import { openebs } from './cli.js';
import { failure, LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { askAdmin } from './product.js';
import { POOLS } from './snapshots.js';

/** A repository in a directory of a lab host. */
export interface LocalRepository {
  /** Runs a script on the host in which `restic` is the plain program, and uses this repository. */
  run(script: string): Promise<string>;
}

/** Adds the repository `main`. */
export async function addLocalRepository(host: LabHost, directory?: string): Promise<LocalRepository> {
  const place = await makeDirectoryPlace(host, directory);
  const password = await addRepository(host, 'main', place);
  const start = `export RESTIC_PASSWORD='${password}' RESTIC_REPOSITORY=${place.url}; restic() { ${plainRestic} --no-cache "$@"; }`;
  return { run: (script) => host.shellOk(`${start}\n${script}`, { timeoutMs: LONG_WAIT_MS }) };
}

/** What `backup create --format json` prints. */
interface BackupResult {
  readonly repository: string;
  readonly backups: readonly { name: string; id: string; sizeBytes: number; addedBytes: number }[];
  readonly notes: readonly string[];
}

/** Runs `docker openebs backup create WORDS`, which must succeed. */
export async function backUp(host: LabHost, words: string): Promise<BackupResult> {
  const result = await openebs(host, `backup create ${words} --yes --format json`);
  if (result.code !== 0) throw new Error(failure(`docker openebs backup create ${words}`, result));
  return JSON.parse(result.stdout) as BackupResult;
}

/** Waits for the end of the operation that has begun last, also while the plugin restarts. */
export function lastOperationEnded(host: LabHost): Promise<OperationMessage> {
  const ended = async () => {
    const last = (JSON.parse(await askAdmin(host, '/v1/operations')) as OperationsMessage).operations.at(-1);
    return last !== undefined && last.state !== 'running' && last;
  };
  return waitFor('the backup has ended', ended, { ignoreErrors: true, everyMs: 500 });
}

/** Waits until restic reads the snapshot of a volume on this host, and returns its process ID. */
export function untilUploading(host: LabHost): Promise<string> {
  const script = `for pid in $(pgrep -x restic); do grep -qs '^/dev/loop[0-9]* /data ' /proc/$pid/mounts && echo $pid; done; true`;
  return waitFor('restic reads a snapshot', async () => (await host.shellOk(script)) || false, {
    everyMs: 500,
  });
}

/** Waits until the host has no private snapshot and no job. */
export async function expectNoBackupRemains(host: LabHost): Promise<void> {
  await waitFor('nothing of the backup is left', async () => {
    expect(
      await host.shellOk(
        `ls -d ${POOLS}/*/unfinished-* 2>/dev/null || true; docker ps -aq --filter name=openebs-job-`,
      ),
    ).toBe('');
    return true;
  });
}
