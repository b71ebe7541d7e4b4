/**
 * The settings of the stand-alone registrator. Each is a flag or an environment variable: `--log-level` is
 * LOG_LEVEL.
 */
import path from 'node:path';
import { parseArgs } from 'node:util';
import { z } from 'zod';
import {
  address,
  type BuiltInName,
  duration,
  endpoint,
  listenAddress,
  matching,
  policies,
  text,
} from '../../config/values.js';
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import { logLevels } from '../../log.js';
import { services } from '../policies/built-in/services.js';
import { createInstance } from '../policies/policy.js';
import { parseInstance } from '../policies/user-policies.js';
import { translate } from './gliderlabs.js';
import { type SettingName, settings } from './setting-table.js';

const file = text((value) => (value === '' ? undefined : value));
const name = matching(/^([a-zA-Z0-9][a-zA-Z0-9_.:-]{0,127})?$/, 'letters, digits, "_", ".", ":" and "-"');

const schema = z
  .object({
    LOG_LEVEL: z.enum(logLevels),
    NODE_ID: name,
    HOST_NAME: name,
    INSTANCE: name,
    DOCKER_SOCKET: z.string(),
    ADDRESS: text((value) => (value === '' ? undefined : address(value))),
    ETCD_ENDPOINTS: text(endpoints),
    ETCD_CA_FILE: file,
    ETCD_CERT_FILE: file,
    ETCD_KEY_FILE: file,
    ETCD_USER: file,
    ETCD_PASSWORD_FILE: file,
    CONSUL_ADDRESS: text((value) => (value === '' ? undefined : consulAddress(value))),
    CONSUL_TAKE_OVER: z.enum(['no', 'yes']),
    CONSUL_TOKEN_FILE: file,
    CONSUL_HTTP_TOKEN: file,
    CONSUL_CA_FILE: file,
    CONSUL_CERT_FILE: file,
    CONSUL_KEY_FILE: file,
    POLICIES: text((value) => (value === '' ? undefined : policies(value))),
    SERVICES: text(servicesOptions),
    POLICY_DIR: z.string(),
    RUN_DIR: z.string(),
    AT_STOP: z.enum(['hand-over', 'withdraw']),
    LEASE: duration('5s', '1h'),
    RESYNC: duration('10s', '1d'),
    LISTEN: text((value) => (value === 'none' ? null : listenAddress(value))),
  } satisfies Record<SettingName, z.ZodType<unknown, string>>)
  .superRefine((values, context) => {
    const addIssue = (setting: SettingName, message: string, wrong: boolean) => {
      if (wrong) context.addIssue({ code: 'custom', path: [setting], message });
    };
    const given = values.ETCD_ENDPOINTS ?? [];
    const secure = given.filter((url) => url.startsWith('https:')).length;
    addIssue(
      'ETCD_ENDPOINTS',
      'must be either all http or all https URLs',
      secure > 0 && secure < given.length,
    );
    const pairs = [
      ['ETCD_CERT_FILE', 'ETCD_KEY_FILE'],
      ['ETCD_USER', 'ETCD_PASSWORD_FILE'],
      ['CONSUL_CERT_FILE', 'CONSUL_KEY_FILE'],
    ] as const;
    for (const [one, other] of pairs)
      addIssue(one, `${one} and ${other} must be set together`, !values[one] !== !values[other]);
    addIssue(
      'ETCD_CERT_FILE',
      'ETCD_CERT_FILE needs ETCD_CA_FILE, the CA certificate that the server certificate of etcd is signed with',
      values.ETCD_CERT_FILE !== undefined && values.ETCD_CA_FILE === undefined,
    );
    addIssue(
      'ETCD_ENDPOINTS',
      'ETCD_ENDPOINTS is none, and CONSUL_ADDRESS is not set, so there is no registry: set one of them',
      values.ETCD_ENDPOINTS?.length === 0 && values.CONSUL_ADDRESS === undefined,
    );
  })
  .transform((values) => {
    const etcd =
      values.ETCD_ENDPOINTS ?? (values.CONSUL_ADDRESS === undefined ? ['http://127.0.0.1:2379'] : []);
    const defaults: readonly BuiltInName[] = etcd.length === 0 ? ['services'] : ['objects', 'services'];
    return {
      ...values,
      ETCD_ENDPOINTS: etcd,
      RUN_DIR:
        values.RUN_DIR === 'none'
          ? null
          : values.RUN_DIR || path.join(path.dirname(values.DOCKER_SOCKET), 'openebs'),
      POLICIES: values.POLICIES === undefined ? defaults : values.POLICIES,
    };
  });

/** The checked values of all settings. */
export type StandaloneSettings = z.infer<typeof schema>;

/** Reads the endpoints of etcd. Undefined means the default, which depends on CONSUL_ADDRESS. */
function endpoints(value: string): readonly string[] | undefined {
  if (value === '') return undefined;
  return value === 'none' ? [] : value.split(',').map((url) => endpoint(url.trim()));
}

/**
 * Validates the options at the start. Otherwise the registrator would start without this policy, and users
 * could easily miss the mistake.
 */
function servicesOptions(value: string): Readonly<Record<string, unknown>> {
  const given = value === '' ? {} : parseInstance(value);
  createInstance(services, 'services', given);
  // The cast is safe: the check above accepts only an object.
  return given as Readonly<Record<string, unknown>>;
}

function consulAddress(value: string): string {
  return value.startsWith('unix:///')
    ? value
    : endpoint(value, 'http://HOST:8500, https://HOST:8501 or unix:///PATH');
}

const DRY_RUN = '--dry-run';

/** What the arguments and the environment ask for. */
export interface CommandLine {
  readonly settings: StandaloneSettings;
  /** `run`, or `policy test FILE`. */
  readonly words: readonly string[];
  readonly flags: Readonly<Record<string, string | true>>;
  /** For a command line written for gliderlabs/registrator: what this program does differently. */
  readonly notes: readonly string[];
}

/** Flags that are not settings, with the type of their value. */
export const otherFlags = {
  'dry-run': 'boolean',
  help: 'boolean',
  version: 'boolean',
  format: 'string',
  input: 'string',
  config: 'string',
  kind: 'string',
} as const;

/**
 * Reads the command and the settings from the arguments and the environment. A flag overrides the environment
 * variable. An empty value selects the default.
 * @throws AppError `invalid_argument` that names all invalid settings at once, or the first unknown flag
 */
export function readCommandLine(
  args: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
): CommandLine {
  const translated = translate(
    args.filter((arg) => arg !== DRY_RUN),
    env,
  );
  const { values, positionals } = parseFlags(translated ? args.filter((arg) => arg === DRY_RUN) : args);
  const raw = Object.fromEntries(
    Object.entries(settings).map(([setting, [fallback]]) => {
      const given = translated?.settings[setting as SettingName] ?? values[flagOf(setting)] ?? env[setting];
      const trimmed = typeof given === 'string' ? given.trim() : '';
      return [setting, trimmed === '' ? fallback : trimmed];
    }),
  );
  const parsed = schema.safeParse(raw);
  if (!parsed.success)
    throw new AppError('invalid_argument', [
      'invalid settings:',
      ...z.prettifyError(parsed.error).split('\n'),
    ]);
  const flags = Object.fromEntries(
    Object.keys(otherFlags).flatMap((flag) => {
      const value = values[flag];
      return typeof value === 'string' || value === true ? [[flag, value] as const] : [];
    }),
  );
  return { settings: parsed.data, words: positionals, flags, notes: translated?.notes ?? [] };
}

function parseFlags(args: readonly string[]) {
  const known = [
    ...Object.keys(settings).map((setting) => [flagOf(setting), { type: 'string' }] as const),
    ...Object.entries(otherFlags).map(([flag, type]) => [flag, { type }] as const),
  ];
  const options = Object.fromEntries(known);
  const isUnknown = (arg: string) =>
    /^-./.test(arg) && !Object.hasOwn(options, arg.replace(/^--|=.*$/gs, ''));
  const unknown = args.slice(0, args.includes('--') ? args.indexOf('--') : undefined).find(isUnknown);
  if (unknown !== undefined)
    throw new AppError(
      'invalid_argument',
      `there is no flag ${quote(unknown)}: see --help. The page "Migrate" of the documentation lists the flags of gliderlabs/registrator and their replacements`,
    );
  try {
    return parseArgs({ args: [...args], options, allowPositionals: true });
  } catch (reason) {
    // oxlint-disable-next-line openebs/no-message-matching -- only shortens Node's text
    const [first = ''] = AppError.from(reason).message.split('. ');
    throw new AppError('invalid_argument', `${first}: see --help`, { cause: reason });
  }
}

function flagOf(setting: string): string {
  return setting.toLowerCase().replaceAll('_', '-');
}

/** The text of `--help`. */
export function usage(): string {
  const rows = Object.entries(settings).map(([setting, [fallback, description]]) => {
    const shown = fallback === '' ? '' : ` (${quote(fallback)})`;
    return `  --${flagOf(setting)} VALUE, ${setting}\n      ${description}${shown}`;
  });
  return `usage: registrator [run] [FLAGS]
       registrator --dry-run [FLAGS]
       registrator [FLAGS OF gliderlabs/registrator] consul://HOST:PORT
       registrator policy test FILE-OR-NAME --input inspect.json [--kind KIND] [--config config.json]

Registers the containers and other objects of a Docker engine in etcd and Consul. Policies decide what is registered.

  run           keep the registrations up to date until SIGTERM; the default
  --dry-run     show what "run" would change, without changing anything
  policy test   show what a policy registers for an object. The policy is a file or the name of a built-in policy.
                The object is a file with the output of "docker inspect", or - for standard input
  --format      output format of --dry-run and "policy test": text or json
  --help, --version

Settings, by flag or by environment variable:

${rows.join('\n')}
`;
}
