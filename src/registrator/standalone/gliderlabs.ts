/**
 * Translates the command line of gliderlabs/registrator, `registrator [FLAGS] BACKEND://HOST/PATH`, into
 * settings. So users can migrate by replacing only the image.
 */
import { existsSync } from 'node:fs';
import { hostname } from 'node:os';
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import type { SettingName } from './setting-table.js';

type Env = Readonly<Record<string, string | undefined>>;
type Settings = Readonly<Partial<Record<SettingName, string>>>;

const SWITCHES = new Set(['internal', 'explicit', 'cleanup']);
const WITH_VALUE = new Set([
  'ip',
  'useIpFromLabel',
  'tags',
  'ttl',
  'ttl-refresh',
  'resync',
  'deregister',
  'retry-attempts',
  'retry-interval',
]);
const ADDRESS = /^(consul(?:-tls|-unix|kv|kv-unix)?|etcd|skydns2|zookeeper):(?:\/\/([^/]*)(\/.*)?)?$/;
/** Where gliderlabs/registrator expects the engine's socket. */
const OLD_SOCKET = '/tmp/docker.sock';

/**
 * Returns the settings that correspond to a command line of gliderlabs/registrator. Returns null if the
 * command line contains no registry address: then it is not one of gliderlabs/registrator.
 * @throws AppError `invalid_argument` for flags and addresses that are not supported
 */
export function translate(args: readonly string[], env: Env) {
  const at = args.findIndex((arg) => ADDRESS.test(arg));
  if (at < 0) return null;
  const flags = flagsOf(args.slice(0, at));
  const { layout, settings } = backendOf(args[at] ?? '', env);
  return {
    settings: {
      ...settings,
      ...socketOf(env),
      // The hostname of this container, which is the host's name with `--net host`. Empty if it is only the
      // container's ID.
      HOST_NAME: /^[0-9a-f]{12}$/.test(hostname()) ? '' : hostname(),
      POLICIES: 'services',
      SERVICES: JSON.stringify({ compatible: true, scripts: true, ...layout, ...optionsOf(flags) }),
      LEASE: secondsOf(flags.get('ttl'), 5, 3600),
      RESYNC: secondsOf(flags.get('resync'), 10, 86_400),
    } satisfies Settings,
    /** Differences from gliderlabs/registrator that the user should know. */
    notes: notesOf(flags, settings),
  };
}

type Flags = ReadonlyMap<string, string>;

/** Parses flags as Go does: -flag, --flag, -flag=value and -flag value, and a value may begin with a dash. */
function flagsOf(args: readonly string[]): Flags {
  const found = new Map<string, string>();
  const rest = [...args];
  for (let arg = rest.shift(); arg !== undefined; arg = rest.shift()) {
    const [, name = '', value] = /^--?([^=]+)(?:=(.*))?$/s.exec(arg) ?? [];
    if (SWITCHES.has(name)) found.set(name, value ?? 'true');
    else if (WITH_VALUE.has(name)) found.set(name, value ?? rest.shift() ?? '');
    else throw refused(`there is no flag ${quote(arg)}`);
  }
  return found;
}

/** Options for the policy `services`. */
function optionsOf(flags: Flags): Record<string, unknown> {
  if (flags.get('tags')?.includes('{{') === true)
    throw refused(
      '-tags has a template, which is not supported: write a policy instead (see the page "Registrator" of the documentation)',
    );
  const isOn = (name: string) => ['true', '1', 't'].includes((flags.get(name) ?? '').toLowerCase());
  return {
    ip: flags.get('ip') ?? '',
    ipLabel: flags.get('useIpFromLabel') ?? '',
    tags: flags.get('tags') ?? '',
    internal: isOn('internal'),
    explicit: isOn('explicit'),
  };
}

/**
 * Converts seconds to a setting such as `30s`, within the allowed range. Returns an empty text for 0: the
 * default applies.
 */
function secondsOf(given: string | undefined, least: number, most: number): string {
  const seconds = Number(given ?? 0);
  return seconds > 0 ? `${String(Math.min(most, Math.max(least, Math.round(seconds))))}s` : '';
}

function notesOf(flags: Flags, settings: Settings): string[] {
  const notes: string[] = [];
  if (settings.CONSUL_ADDRESS === undefined)
    notes.push("keys are written with etcd's v3 API: programs that read with the v2 API do not see them");
  if (flags.get('deregister') === 'on-success')
    notes.push('-deregister is ignored: a stopped container is never registered');
  return notes;
}

interface Backend {
  readonly layout: Readonly<Record<string, string>>;
  readonly settings: Settings;
}

interface BackendAddress {
  readonly path: string;
  /** Host and port. Adds this port if the address has none. */
  readonly at: (port: string) => string;
}

const backends: Readonly<Record<string, (address: BackendAddress, env: Env) => Backend>> = {
  consul: ({ at }) => toConsul(`http://${at('8500')}`),
  'consul-unix': ({ path }) => toConsul(`unix://${path}`),
  'consul-tls': ({ at }, env) =>
    toConsul(`https://${at('8501')}`, {
      CONSUL_CA_FILE: env['CONSUL_CACERT'] ?? '',
      CONSUL_CERT_FILE: env['CONSUL_TLSCERT'] ?? '',
      CONSUL_KEY_FILE: env['CONSUL_TLSKEY'] ?? '',
    }),
  etcd: ({ at, path }) => ({
    layout: { layout: 'address', prefix: path.replace(/\/$/, '') },
    settings: { ETCD_ENDPOINTS: `http://${at('2379')}` },
  }),
  skydns2: ({ at, path }) => ({
    layout: { layout: 'skydns', domain: path.slice(1) },
    settings: { ETCD_ENDPOINTS: `http://${at('2379')}` },
  }),
};

function backendOf(address: string, env: Env): Backend {
  const [, scheme = '', host = '', path = ''] = ADDRESS.exec(address) ?? [];
  const backend = backends[scheme];
  if (!backend) throw refused(`${scheme}:// is not supported, only consul://, etcd:// and skydns2://`);
  const at = (port: string) => (/:\d+$/.test(host) ? host : `${host || '127.0.0.1'}:${port}`);
  return backend({ path, at }, env);
}

/**
 * Returns settings for Consul. With them, this registrator takes over the services that
 * gliderlabs/registrator has registered: both use the same IDs.
 */
function toConsul(address: string, more: Settings = {}): Backend {
  return {
    layout: { layout: 'consul' },
    settings: { CONSUL_ADDRESS: address, ETCD_ENDPOINTS: 'none', CONSUL_TAKE_OVER: 'yes', ...more },
  };
}

function socketOf({ DOCKER_HOST: host = '', DOCKER_SOCKET: socket }: Env): Settings {
  if (host.startsWith('unix://')) return { DOCKER_SOCKET: host.slice('unix://'.length) };
  if (host !== '') throw refused(`DOCKER_HOST is ${host}: only a unix socket is supported`);
  return socket === undefined && existsSync(OLD_SOCKET) ? { DOCKER_SOCKET: OLD_SOCKET } : {};
}

function refused(text: string): AppError {
  return new AppError(
    'invalid_argument',
    `cannot translate this command line of gliderlabs/registrator: ${text}`,
  );
}
