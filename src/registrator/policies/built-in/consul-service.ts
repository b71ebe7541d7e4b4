/**
 * Translates a service into a registration for the Consul agent. The attributes of gliderlabs/registrator for
 * checks (SERVICE_CHECK_HTTP and so on) define the check. All other attributes become the service's Meta.
 *
 * Differences from gliderlabs/registrator:
 * - A shell runs check_cmd and check_script, because Consul no longer accepts a command line as one text.
 * - check_timeout applies to all checks that the agent runs.
 * - The values false, no and 0 turn an option off. Otherwise `check_tls_skip_verify=false` would skip the
 *   verification.
 * - $SERVICE_IP and $SERVICE_PORT are also replaced in URLs.
 * - A service that Consul removed because of check_deregister_after is registered again while its container
 *   runs. It is critical until its check passes.
 */
import { few } from '../../../lib/text.js';
import { MAX_META_VALUE, marks } from '../../backends/consul/registration.js';
import { consulKey } from '../../backends/backend.js';
import type { RegisteredService } from './service.js';
import { endpointOf } from './serving.js';

/** Data of the container for checks that run a command. */
export interface CheckedContainer {
  readonly id: string;
  /** True if containers may choose commands that the Consul agent runs. */
  readonly scripts: boolean;
}

/** A health check in the form of Consul's API. */
export type ConsulCheck = Readonly<Record<string, unknown>>;

const CHECK_ATTRIBUTES = new Set([
  'check_http',
  'check_http_method',
  'check_https',
  'check_https_method',
  'check_tcp',
  'check_grpc',
  'check_grpc_use_tls',
  'check_script',
  'check_cmd',
  'check_ttl',
  'check_interval',
  'check_timeout',
  'check_initial_status',
  'check_deregister_after',
  'check_tls_skip_verify',
]);

/** Consul's limit is 64. The backend adds entries of its own. */
const MAX_META_ENTRIES = 64 - Object.keys(marks).length;
const MAX_META_NAME = 128;
const MAX_ID = 256;

/** Returns the key and the value that register a service at the Consul agent. */
export function consulEntry(service: RegisteredService, container: CheckedContainer): [string, unknown] {
  const { id, name, tags, port, address, attributes } = service;
  const check = checkOf(service, container);
  const meta = metaOf(attributes);
  return [
    consulKey(id.replace(/[^A-Za-z0-9_.:-]/g, '-').slice(0, MAX_ID)),
    {
      Name: name,
      Tags: tags,
      Port: port,
      Address: address,
      Meta: meta,
      ...(check ? { Check: check } : {}),
    },
  ];
}

/** Describes what the container asks for, but Consul's registration cannot include. */
export function whatConsulLacks(
  { checks, attributes }: RegisteredService,
  { scripts }: { scripts: boolean },
): string[] {
  const [used, ...unused] = Object.keys(CHECK_KINDS).filter((name) => name in checks);
  const meta = metaOf(attributes);
  const tooLarge = Object.keys(attributes).filter(
    (name) => !CHECK_ATTRIBUTES.has(name) && !Object.hasOwn(meta, metaName(name)),
  );
  const unknown = Object.keys(checks).filter((name) => !CHECK_ATTRIBUTES.has(name));
  const texts = [
    !scripts &&
      COMMANDS.has(used ?? '') &&
      'its service is always critical, because its check is a command: use another check, or set the option "scripts"',
    unused.length > 0 && `a service has only one check, so ${few(unused)} is ignored: remove it`,
    unknown.length > 0 && `${few(unknown)} is no option of a check: correct the name`,
    tooLarge.length > 0 &&
      `Consul's Meta has no room for ${few(tooLarge)}: it takes ${String(MAX_META_ENTRIES)} values of ${String(MAX_META_VALUE)} bytes, and no names that begin with consul- or openebs-`,
  ];
  return texts.filter((text) => text !== false);
}

/** Builds Consul's check from the attributes of a service. Null if the container defines no check. */
export function checkOf(service: RegisteredService, container: CheckedContainer): ConsulCheck | null {
  const valueOf = (name: string) => service.checks[name] ?? '';
  const [attribute, check] = Object.entries(CHECK_KINDS).find(([name]) => valueOf(name) !== '') ?? [];
  if (attribute === undefined || !check) return null;
  if (!container.scripts && COMMANDS.has(attribute)) return FORBIDDEN;
  const text = substituted(valueOf(attribute), service);
  return withoutEmpty({
    ...check(text, { service, container, valueOf }),
    // The agent runs no TTL check: the service itself reports its state.
    ...(attribute === 'check_ttl'
      ? {}
      : { Interval: valueOf('check_interval') || '10s', Timeout: valueOf('check_timeout') }),
    Status: valueOf('check_initial_status'),
    DeregisterCriticalServiceAfter: valueOf('check_deregister_after'),
  });
}

const COMMANDS = new Set(['check_script', 'check_cmd']);
/**
 * Replaces a check whose command is not allowed. Always critical, because nothing reports to this TTL check.
 * Without a check, Consul would treat the service as healthy.
 */
const FORBIDDEN: ConsulCheck = {
  TTL: '24h',
  Status: 'critical',
  Notes:
    'Always critical: the container sets a command as its check, which the registrator does not allow. Use another check, or allow commands with the option "scripts" of the policy "services".',
};

interface CheckContext {
  readonly service: RegisteredService;
  readonly container: CheckedContainer;
  /** Value of an attribute; empty if the container does not set it. */
  readonly valueOf: (name: string) => string;
}

/** If a container sets several of these attributes, the first in this list counts. */
const CHECK_KINDS: Readonly<Record<string, (text: string, context: CheckContext) => ConsulCheck>> = {
  check_http: (path, { service, valueOf }) => ({
    HTTP: `http://${endpointOf(service)}${fromRoot(path)}`,
    Method: valueOf('check_http_method'),
  }),
  check_https: (path, { service, valueOf }) => ({
    HTTP: `https://${endpointOf(service)}${fromRoot(path)}`,
    Method: valueOf('check_https_method'),
    TLSSkipVerify: isOn(valueOf('check_tls_skip_verify')),
  }),
  check_cmd: (command, { service: { exposedPort }, container: { id } }) => ({
    Args: ['/bin/sh', '-c', `check-cmd ${id.slice(0, 12)} ${String(exposedPort)} ${command}`],
  }),
  check_script: (script) => ({ Args: ['/bin/sh', '-c', script] }),
  check_ttl: (ttl) => ({ TTL: ttl }),
  check_tcp: (_any, { service }) => ({ TCP: endpointOf(service) }),
  check_grpc: (_any, { service, valueOf }) => {
    const isTls = isOn(valueOf('check_grpc_use_tls'));
    return {
      GRPC: endpointOf(service),
      GRPCUseTLS: isTls,
      TLSSkipVerify: isTls && isOn(valueOf('check_tls_skip_verify')),
    };
  },
};

function fromRoot(path: string): string {
  return path.startsWith('/') ? path : `/${path}`;
}

function isOn(text: string): boolean {
  return !['', 'false', 'no', '0'].includes(text.toLowerCase());
}

function substituted(text: string, { address, port }: RegisteredService): string {
  return text.replaceAll('$SERVICE_IP', () => address).replaceAll('$SERVICE_PORT', () => String(port));
}

/** Empty and false values are left out, because they are Consul's defaults. */
function withoutEmpty(check: ConsulCheck): ConsulCheck {
  return Object.fromEntries(Object.entries(check).filter(([, value]) => value !== '' && value !== false));
}

/**
 * The attributes as Meta, within the limits of Consul, which would otherwise reject the whole service.
 * Characters that Consul does not allow in a name become `_`. Values and names that are too long are left
 * out, and so are names that are reserved for Consul and the backend. If there are still too many entries,
 * only the first ones by name are kept.
 */
export function metaOf(attributes: RegisteredService['attributes']): Record<string, string> {
  const fitting = Object.entries(attributes)
    .filter(([name, value]) => !CHECK_ATTRIBUTES.has(name) && Buffer.byteLength(value) <= MAX_META_VALUE)
    .map(([name, value]): [string, string] => [metaName(name), value])
    .filter(([name]) => name.length <= MAX_META_NAME && !/^(consul|openebs)-/.test(name))
    .toSorted(([a, one], [b, other]) => (a === b ? (one < other ? -1 : 1) : a < b ? -1 : 1));
  return Object.fromEntries([...new Map(fitting)].slice(0, MAX_META_ENTRIES));
}

function metaName(attribute: string): string {
  return attribute.replace(/[^A-Za-z0-9_-]/g, '_');
}
