/**
 * Keys for Kontena's load balancer: the settings of each service, which are the same for all its containers,
 * and an upstream for each container. Containers choose the settings with labels and environment variables.
 * Source of the layout and the names: the policies `http` and `tcp` of Kontena's registrator. Without
 * Kontena's overlay network, the upstream has the container's address on a Docker network.
 */
import { z } from 'zod';
import type { PolicyDefinition, ContainerOfSubject, Remarks, Subject } from '../policy.js';
import {
  addressOn,
  endpointOf,
  firstNetwork,
  notOnNetwork,
  replicaId,
  servingOptions,
  whyNotServing,
} from './serving.js';

const config = z.strictObject({
  prefix: z
    .string()
    .regex(/^\/.*[^/]$/, 'must begin with a slash and must not end with one')
    .default('/kontena/haproxy')
    .describe('start of the keys'),
  network: z
    .string()
    .default('')
    .describe('network whose addresses are registered; empty: the first network of the container'),
  ...servingOptions,
});
type Config = z.infer<typeof config>;

const DEFAULTS = { balance: 'roundrobin', internalPort: '80', externalPort: '5000' };

export const loadbalancer: PolicyDefinition<Config> = {
  name: 'loadbalancer',
  config,
  functions: { container: entriesOf },
};

function entriesOf(subject: Subject, given: Config, remarks: Remarks): Entries | null {
  const { container } = subject;
  if (labelOf(subject, 'load_balancer.name') === '' || container?.running !== true) return null;
  const notServing = whyNotServing(subject, given);
  const address = addressOf(subject, container, given);
  if (notServing !== null) remarks.expected(notServing);
  else if (serviceOf(subject) === '')
    remarks.problem('it names a load balancer, but no service: set the label io.kontena.service.name');
  else if (address === '') remarks.problem(notOnNetwork(subject, given.network));
  else return entriesAt(address, { ...subject, container }, given, remarks);
  return null;
}

type Entries = Record<string, string | null>;

const labelOf = ({ labels }: Subject, name: string) => labels[`io.kontena.${name}`] ?? '';

function entriesAt(address: string, subject: Required<Subject>, given: Config, remarks: Remarks): Entries {
  const { container } = subject;
  const label = (name: string) => labelOf(subject, name);
  const [balancer, service] = [label('load_balancer.name'), serviceOf(subject)];
  const isTcp = label('load_balancer.mode') === 'tcp';
  const path = `${given.prefix}/${balancer}/${isTcp ? 'tcp-services' : 'services'}/${service}`;
  const settings = {
    ...settingsOf(container, isTcp),
    health_check_uri: isTcp ? '' : label('health_check.uri'),
  };
  const port = label('load_balancer.internal_port') || DEFAULTS.internalPort;
  const written = Object.entries(settings).map(([name, value]) => [
    `${path}/${name}`,
    value === '' ? null : value,
  ]);
  const name = label('container.name') || subject.name;
  const upstream = endpointOf({ address, port });
  const forReplica = [`${path}/upstreams/${replicaId(name, subject.id)}`, upstream] as const;
  remarks.ifTaken(`${path}/upstreams/${name}`, constant(forReplica));
  return { ...(Object.fromEntries(written) as Entries), [`${path}/upstreams/${name}`]: upstream };
}

/** Creates the closure here, so that it does not keep the caller's variables in memory. */
const constant =
  <T>(value: T) =>
  () =>
    value;

/** `STACK-SERVICE`, or only `SERVICE` in the default stack, whose name is `null`. */
function serviceOf({ labels, container }: Subject): string {
  const named = container?.env['KONTENA_LB_SERVICE'] ?? '';
  if (named !== '') return named;
  const [stack = '', service = ''] = [labels['io.kontena.stack.name'], labels['io.kontena.service.name']];
  return stack === '' || stack === 'null' || service === '' ? service : `${stack}-${service}`;
}

function addressOf(subject: Subject, { networks }: ContainerOfSubject, { network }: Config): string {
  const [overlay = ''] = labelOf(subject, 'container.overlay_cidr').split('/');
  if (overlay !== '') return overlay;
  return addressOn(subject, network || firstNetwork(networks));
}

function settingsOf({ env }: ContainerOfSubject, isTcp: boolean): Record<string, string> {
  const variable = (name: string) => env[`KONTENA_LB_${name}`] ?? '';
  const common = {
    balance: variable('BALANCE') || DEFAULTS.balance,
    custom_settings: variable('CUSTOM_SETTINGS'),
  };
  if (isTcp) return { ...common, external_port: variable('EXTERNAL_PORT') || DEFAULTS.externalPort };
  return {
    ...common,
    basic_auth_secrets: variable('BASIC_AUTH_SECRETS'),
    cookie: variable('COOKIE'),
    keep_virtual_path: variable('KEEP_VIRTUAL_PATH'),
    virtual_hosts: variable('VIRTUAL_HOSTS'),
    virtual_path: variable('VIRTUAL_PATH'),
  };
}
