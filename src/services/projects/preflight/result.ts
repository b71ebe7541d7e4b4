import { z } from 'zod';

const blockerShape = z.object({
  /**
   * Callers decide by the code what they can remedy themselves.
   * - `project_exists`: the host has containers of a project with this name. Nothing else is checked then.
   * - `bridge_missing`, `network_missing`: it lacks an external network. Any host can create a bridge.
   * - `other_volume`: a local volume would replace one that is not an openebs volume. Users can want that.
   * - `compose_path`: the containers can run, but Compose cannot read one of its files.
   * - `pool_unreachable`: a Ceph does not answer, which may be the same for all hosts.
   */
  code: z.enum([
    'project_exists',
    'name',
    'other_volume',
    'port',
    'architecture',
    'runtime',
    'driver',
    'processors',
    'network',
    'bridge_missing',
    'network_missing',
    'path',
    'compose_path',
    'ceph',
    'pool_unreachable',
  ]),
  /** Completes a message that starts with "host NAME ". */
  text: z.string(),
});
/** A reason why a project cannot run on a host. */
export type Blocker = z.infer<typeof blockerShape>;

export function blocker(code: Blocker['code'], text: string): Blocker {
  return { code, text };
}

export const preflightResultShape = z.object({
  blockers: z.array(blockerShape),
  /** The paths that the host lacks. Those of which the project has no copy are blockers too. */
  absentPaths: z.array(z.string()),
  /** The paths at which it has other content than the project. The caller decides whether that will do. */
  differentPaths: z.array(z.string()),
});
export type PreflightResult = z.infer<typeof preflightResultShape>;
