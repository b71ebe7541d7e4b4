/** Groups the containers of a host as users think of them. */
import type { ListedInventory } from './inventory.js';

/** A Compose project on one host, or a container outside of any project that has a volume of the plugin. */
export interface Application {
  readonly name: string;
  readonly kind: 'project' | 'container';
  readonly node: string;
  /** Their names. */
  readonly containers: readonly string[];
  /** Those that do not run, except those that are meant to end. */
  readonly stopped: readonly string[];
  readonly state: 'running' | 'partly running' | 'stopped';
  readonly volumes: readonly string[];
}

export function applicationsOf({ containers, node }: ListedInventory): Application[] {
  const projects = new Set(containers.flatMap(({ project }) => project ?? []));
  const singles = containers.filter(({ project, volumes }) => project === undefined && volumes.length > 0);
  const describe = (name: string, kind: Application['kind'], members: typeof containers): Application => ({
    name,
    kind,
    node,
    containers: members.map((member) => member.name),
    ...stateOf(members),
    volumes: [...new Set(members.flatMap(({ volumes }) => volumes))].toSorted(),
  });
  return [
    ...Array.from(projects, (name) =>
      describe(
        name,
        'project',
        containers.filter(({ project }) => project === name),
      ),
    ),
    ...singles.map((container) => describe(container.name, 'container', [container])),
  ];
}

function stateOf(members: ListedInventory['containers']): Pick<Application, 'state' | 'stopped'> {
  const stopped = members
    .filter(({ isOneTime, isRunning }) => !isRunning && !isOneTime)
    .map(({ name }) => name);
  if (!members.some(({ isRunning }) => isRunning)) return { state: 'stopped', stopped };
  return { state: stopped.length === 0 ? 'running' : 'partly running', stopped };
}
