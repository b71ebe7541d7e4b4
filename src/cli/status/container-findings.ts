/**
 * Containers of all hosts that wait for a volume, that the plugin does not start, or that have a dead device.
 */
import type { ContainerProblem } from '../../cluster/state/records.js';
import { namesOfNodes } from '../nodes.js';
import { type Documents, type Finding, note, wrong } from './finding.js';

/**
 * Reports the containers of all hosts. This host answers from memory, also without etcd; the others through
 * their records.
 */
export function* waitingContainerFindings({ health, nodes: { nodes } }: Documents): Generator<Finding> {
  const nameOf = namesOfNodes(nodes);
  for (const problem of health.containers ?? []) yield* findingOf(problem, null);
  for (const { id, self, state, containers = [] } of nodes) {
    if (self || state !== 'alive') continue;
    for (const problem of containers) yield* findingOf(problem, nameOf(id));
  }
}

/**
 * Reports one container, and skips kinds that only a newer plugin knows.
 * @param host null for this host
 */
function* findingOf({ name, kind, cause }: ContainerProblem, host: string | null): Generator<Finding> {
  const object = `container ${name}`;
  const where = host === null ? '' : `on host ${host}: `;
  const run = host === null ? 'run' : `run on host ${host}`;
  const cancel = `${run}: docker update --restart no ${name}`;
  if (kind === 'waiting')
    yield wrong(
      object,
      `${where}waits for ${cause}`,
      `to keep it stopped, ${cancel}`,
      'the plugin starts it as soon as it can, even after "docker stop"',
    );
  if (kind === 'held back')
    yield note(
      object,
      `${where}its last start failed, and the plugin does not start it: ${cause}`,
      `if you need it, start it yourself. Otherwise remove it, or ${cancel}`,
    );
  if (kind === 'dead device')
    yield wrong(object, `${where}gets I/O errors: ${cause}`, `${run}: docker restart ${name}`);
}
