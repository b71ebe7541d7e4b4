/**
 * Containers of all hosts that wait for a volume, that the plugin does not start, or that have a dead device.
 */
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import { namesOfNodes } from '../host-names.js';
import { about, type Documents, type Finding, note, wrong } from './finding.js';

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
          { application, isOutage: true, causedBy: problem.kind === 'waiting' ? causedBy : [] },
          finding,
        );
      }
}

/** Reports the directories of this host that lack their volumes. */
export function pathFindings({ paths = [] }: Documents['health']): Finding[] {
  return paths.map(({ isOutage, project, todo, what }) =>
    about({ application: project, isOutage }, wrong(`project ${project}`, what, todo)),
  );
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
