/**
 * Carries out the setting DATA_DIR: mounts that directory at the state directory, on the host. So everything
 * else knows only one path. This file imports no package, because it runs before the socket listens
 * (main.ts).
 */
import { chmod, chown, mkdir } from 'node:fs/promises';
import path from 'node:path';
import { mustRun } from '../../dataplane/command.js';
import { DATA_NOTE, planDataMount, readNote } from '../../config/data-directory.js';
import { syncPath, writeFileAtomic } from '../../lib/files.js';
import { findParentProcess } from '../../lib/host-root.js';

/** Converts a path on the host to the path in this process. */
type View = (hostPath: string) => string;

/**
 * On a slow disk, the application calls this again before the call from main.ts has ended. Both calls share
 * one mount attempt.
 */
let running: Promise<void> | null = null;

/**
 * Mounts the data directory unless it is mounted. Does nothing outside of a managed plugin.
 * @throws like `planDataMount`
 */
export function mountDataDirectory(view: View, setting: string | undefined): Promise<void> {
  return (running ??= mount(view, setting).finally(() => (running = null)));
}

async function mount(view: View, setting: string | undefined): Promise<void> {
  const hostProcess = await findParentProcess(view);
  const plan = hostProcess === null ? null : await planDataMount(view, setting);
  if (hostProcess === null || plan === null) return;
  const { wanted, data, state } = plan;
  if (plan.isNew) {
    await mkdir(data.inPlugin, { recursive: true });
    await chown(data.inPlugin, 0, 0);
    await chmod(data.inPlugin, 0o700);
    await syncPath(`${path.dirname(data.inPlugin)}/`);
  }
  await mkdir(state.inPlugin, { recursive: true });
  // Write the data directory's note first: a note in the state directory implies that the data directory has
  // one too.
  for (const directory of [data, state])
    if ((await readNote(directory)) !== wanted)
      await writeFileAtomic(path.join(directory.inPlugin, DATA_NOTE), `${wanted}\n`);
  for (const one of plan.carried) await mkdir(path.join(data.inPlugin, one), { recursive: true });
  const args = ['pool', 'bind', path.join(hostProcess, 'ns/mnt'), data.onHost, state.onHost, ...plan.carried];
  await mustRun({ signal: new AbortController().signal }, 'openebs-mounter', args);
}
