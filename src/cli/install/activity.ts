/** Tells a plugin that starts slowly from one that hangs or crashes, before it answers any request. */
import { readDirectoryOrEmpty, readFileOrEmpty } from '../../dataplane/host-checks/system-files.js';

/** Linux reports processor time in these ticks. */
const TICKS_PER_SECOND = 100;
/** A start can restart the plugin, for example to see a new mount. More than these are a crash loop. */
const MAX_STARTS = 3;

/**
 * Returns a function whose result changes while the plugin works: with each second of processor time, and
 * each MiB that it reads from a disk. A plugin that only waits or retries takes minutes for either.
 * @param plugin its ID, which is in the path of its cgroup
 */
export function watchActivity(plugin: string, proc = '/proc'): () => string {
  /** The ID of the first process of each start. */
  const starts = new Set<string>();
  let activity = '';
  const read = (pid: string, file: string) => readFileOrEmpty(`${proc}/${pid}/${file}`);
  return () => {
    const pids = readDirectoryOrEmpty(proc).filter(
      (name) => /^\d+$/.test(name) && read(name, 'cgroup').includes(plugin),
    );
    const first = pids.find((pid) => /^NSpid:.*\s1$/m.test(read(pid, 'status')));
    if (first === undefined || starts.add(first).size > MAX_STARTS) return activity;
    const seconds = sum(pids.flatMap((pid) => ticksIn(read(pid, 'stat')))) / TICKS_PER_SECOND;
    const bytes = sum(pids.map((pid) => Number(/^read_bytes: (\d+)/m.exec(read(pid, 'io'))?.[1] ?? 0)));
    activity = [first, Math.floor(seconds), Math.floor(bytes / 2 ** 20)].join();
    return activity;
  };
}

/** Returns the times of a process and of its ended children. Its name can contain any character. */
function ticksIn(stat: string): number[] {
  return stat
    .slice(stat.lastIndexOf(') ') + 2)
    .split(' ')
    .slice(11, 15)
    .map(Number);
}

function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0);
}
