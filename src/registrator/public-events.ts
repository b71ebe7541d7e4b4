/**
 * Chooses what other hosts may read of a Docker event. The engine mixes its own attributes with all labels of
 * the object, and any label can be a password. So only the values in these lists leave the host.
 */
import { actionName, type DockerEvent } from '../docker/docker-event.js';

type Content = Pick<DockerEvent, 'type' | 'action' | 'attributes'>;

/** The names of attributes, each with the form of its value, because a label can have the same name. */
type Allowed = ReadonlyMap<string, RegExp>;

const ANY = /^/;
const NUMBER = /^-?\d{1,10}$/;
const ID = /^(sha256:)?[0-9a-f]{64}$/;
const CONTAINER_NAME = /^\/[\w.-]+$/;
/** Compose can also read its files from a URL, which may have a token. */
const PATHS = /^[^:]*$/;

const withForm = (form: RegExp, names: readonly string[]) => names.map((name) => [name, form] as const);

const OF_CONTAINERS: Allowed = new Map([
  ...withForm(ANY, ['name', 'image']),
  ...withForm(NUMBER, ['exitCode', 'signal', 'execDuration', 'height', 'width']),
  ...withForm(ID, ['execID', 'imageID', 'com.docker.compose.image']),
  ...withForm(CONTAINER_NAME, ['oldName']),
  // Not `config-hash`: it covers the environment, so a reader could test guesses of a password.
  ...withForm(ANY, [
    'com.docker.compose.project',
    'com.docker.compose.service',
    'com.docker.compose.container-number',
    'com.docker.compose.oneoff',
    'com.docker.compose.depends_on',
    'com.docker.compose.version',
  ]),
  ...withForm(PATHS, [
    'com.docker.compose.project.working_dir',
    'com.docker.compose.project.config_files',
    'com.docker.compose.project.environment_file',
  ]),
  ...withForm(ANY, [
    'com.docker.stack.namespace',
    'com.docker.swarm.node.id',
    'com.docker.swarm.service.id',
    'com.docker.swarm.service.name',
    'com.docker.swarm.task.id',
    'com.docker.swarm.task.name',
  ]),
  ...withForm(ANY, ['openebs.role', 'openebs.container', 'openebs.volume', 'openebs.cluster']),
]);

const changed = (names: readonly string[]) => names.flatMap((name) => [`${name}.old`, `${name}.new`]);

const ALLOWED_BY_TYPE: ReadonlyMap<string, Allowed> = new Map([
  ['container', OF_CONTAINERS],
  ['volume', new Map(withForm(ANY, ['driver', 'container', 'destination', 'propagation', 'read/write']))],
  ['network', new Map(withForm(ANY, ['type', 'container']))],
  ['service', new Map(withForm(ANY, changed(['image', 'replicas', 'updatestate'])))],
  ['node', new Map(withForm(ANY, changed(['availability', 'role', 'desiredrole', 'reachability', 'state'])))],
]);

/** `reclaimed` is the number of bytes that a prune has freed. */
const OF_ALL_TYPES: Allowed = new Map([...withForm(ANY, ['name']), ...withForm(/^\d+$/, ['reclaimed'])]);

/** Any other text after the colon can be a command, as in `exec_start: mysql -pPASSWORD`. */
const HEALTH_ACTION = /^health_status: (starting|healthy|unhealthy)$/;

/** Returns the event of the engine with the names of all attributes, but only the values that are allowed. */
export function publicEvent<Event extends Content>(event: Event): Event {
  const attributes = Object.entries(event.attributes).map(([name, value]): [string, string] => {
    const form = ALLOWED_BY_TYPE.get(event.type)?.get(name) ?? OF_ALL_TYPES.get(name);
    return [name, form?.test(value) === true ? value : '[redacted]'];
  });
  return {
    ...event,
    action: HEALTH_ACTION.test(event.action) ? event.action : actionName(event),
    attributes: Object.fromEntries(attributes),
  };
}
