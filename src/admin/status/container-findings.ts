/**
 * Containers of all hosts that wait for a volume, that the plugin does not start, or that have a dead device.
 */
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import { namesOfNodes } from '../host-names.js';
import { about, type Documents, type Finding, note, wrong } from './finding.js';
import { advice, command, onHost, type Remedy } from '../../lib/remedy.js';

/**
 * Reports the containers of all hosts. This host answers from memory, also without etcd; the others through
 * their records.
 */
export function* waitingContainerFindings(documents: Documents): Generator<Finding> {
  const { health, workloads } = documents;
  const { nodes } = documents.nodes;
  const nameOf = namesOfNodes(nodes);
  const hostsWithData = ({ name }: ContainerProblem, node: string) => {
    const used = workloads?.applications.find((one) => one.node === node && one.containers.includes(name));
    const missing = documents.volumes.volumes.filter(
      (volume) => used?.volumes.includes(volume.name) && volume.status.state === 'unavailable',
    );
    return {
      application: used?.name ?? name,
      causedBy: missing.map(({ status }) => nameOf(status.node ?? '')),
    };
  };
  const others = nodes.filter(({ self, state }) => !self && state === 'alive');
  for (const { id, containers = [] } of [
    { id: documents.cluster.node, containers: health.containers },
    ...others,
  ])
    for (const problem of containers)
      for (const finding of findingOf(problem, id === documents.cluster.node ? null : nameOf(id))) {
        const { application, causedBy } = hostsWithData(problem, id);
        // A dead device needs a restart, also after the host is back.
        yield about(
          {
            key: `${finding.key} on host ${nameOf(id)}`,
            application,
            isOutage: true,
            causedBy: problem.kind === 'waiting' ? causedBy : [],
          },
          finding,
        );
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
  const there = (remedy: Remedy) => advice`${run}: ${host === null ? remedy : onHost(host, remedy)}`;
  const cancel = there(command`docker update --restart no ${name}`);
  if (kind === 'waiting')
    yield wrong(
      'container-waiting',
      object,
      `${where}waits for ${cause}`,
      advice`to keep it stopped, ${cancel}`,
      'the plugin starts it as soon as it can, even after "docker stop"',
    );
  if (kind === 'held back')
    yield note(
      'container-held-back',
      object,
      `${where}its last start failed, and the plugin does not start it: ${cause}`,
      advice`if you need it, start it yourself. Otherwise remove it, or ${cancel}`,
    );
  if (kind === 'dead device')
    yield wrong(
      'container-io-errors',
      object,
      `${where}gets I/O errors: ${cause}`,
      there(command`docker restart ${name}`),
    );
}
