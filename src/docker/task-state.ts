/** Says how far the start of a container has got. It reads a few files in memory, and asks no engine. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { attempt } from '../lib/attempt.js';

/**
 * - absent: its start has not begun, or it has ended, or containerd has its state elsewhere
 * - preparing: the runtime is setting it up, and its program has not begun
 * - running: its program may have begun
 */
export type TaskState = 'absent' | 'preparing' | 'running';

/** Where containerd keeps a directory for each container that runs: on its own, and as a child of dockerd. */
const TASK_DIRECTORIES = ['/run/containerd', '/run/docker/containerd/daemon'].map((state) =>
  path.join(state, 'io.containerd.runtime.v2.task/moby'),
);
/** The name of the first process of a container, until runc replaces it with the program. */
const RUNC_INIT = 'runc:[2:INIT]';

/** @param view gives the path in this process for one of the host */
export function taskStateOf(view: (hostPath: string) => string, id: string): TaskState {
  const task = TASK_DIRECTORIES.map((tasks) => path.join(tasks, id)).find((one) => existsSync(view(one)));
  if (task === undefined) return 'absent';
  const read = (file: string) => attempt(() => readFileSync(view(file), 'utf8').trim());
  // The runtime writes this file before the program begins, and it goes only with its directory.
  const pidFile = path.join(task, 'init.pid');
  if (!existsSync(view(pidFile))) return existsSync(view(task)) ? 'preparing' : 'running';
  return read(`/proc/${read(pidFile) ?? ''}/comm`) === RUNC_INIT ? 'preparing' : 'running';
}
