/**
 * The applications of each host that keep restarting, and are not protected. Most of them have no record of a
 * project, which could say so.
 */
import { z } from 'zod';
import { codec } from '../../../cluster/state/codec.js';
import { type HostListDeps, HostLists } from '../../../cluster/state/host-lists.js';
import { keys } from '../../../cluster/state/keys.js';
import { containerNameShape } from '../model/failure.js';

export const CRASH_LOOPS = `${keys.root}crash-loops/`;

const crashLoopShape = z.object({
  /** Of the project, or of a container outside of any project with a slash in front. */
  name: z.string().regex(/^\/?\w[\w.-]*$/),
  /** Never empty. */
  containers: z.array(containerNameShape),
});
export type CrashLoop = z.infer<typeof crashLoopShape>;

export const crashLoopsRecord = codec('crash loops', { node: z.string(), projects: z.array(crashLoopShape) });

export type CrashLoops = HostLists<CrashLoop>;

export function createCrashLoops(deps: HostListDeps): CrashLoops {
  return new HostLists(deps, CRASH_LOOPS, crashLoopsRecord);
}
