/**
 * Finds the databases that are mounted as one file, and whose log lies beside that mount, in the container.
 * The log has the newest commits.
 */
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { mountsOf } from '../../../docker/container-spec.js';
import { refusalOf } from '../../../docker/engine-call.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import { isWithin } from '../../../lib/paths.js';
import type { Scan } from './scan.js';

/** Of SQLite, and of DuckDB. */
const LOG_SUFFIXES = ['-wal', '-journal', '.wal'];

/** Returns for the source of each such database the path of its log in the container. */
export async function findUnmountedLogs(
  ctx: Ctx,
  engine: DockerClient,
  containers: readonly SavedContainer[],
  scans: ReadonlyMap<string, Scan>,
): Promise<Record<string, string>> {
  const found: Record<string, string> = {};
  for (const { id, spec } of containers) {
    const mounts = mountsOf(spec);
    for (const { isReadOnly, source, target } of mounts) {
      const scan = scans.get(source);
      if (isReadOnly || scan?.type !== 'file' || scan.database === undefined) continue;
      for (const log of LOG_SUFFIXES.map((suffix) => target + suffix)) {
        const isMounted = mounts.some((one) => one.type !== 'tmpfs' && isWithin(log, one.target));
        if (!isMounted && (await hasContent(ctx, engine, id, log))) found[source] = log;
      }
    }
  }
  return found;
}

/** The engine refuses if it cannot mount a volume of a stopped container. That must not fail a backup. */
async function hasContent(ctx: Ctx, engine: DockerClient, id: string, file: string): Promise<boolean> {
  try {
    return (await engine.fileBytes(ctx, id, file)) > 0;
  } catch (err) {
    if (refusalOf(err) === undefined) throw err;
    ctx.log.warn({ container: id, err }, 'cannot look for the log of a database');
    return false;
  }
}
