import { parseArgs } from 'node:util';
import type { Settings } from './trial.js';

export interface CommandLine extends Omit<Settings, 'prefix'> {
  readonly prefix: string;
  readonly skipMount: boolean;
  readonly outage: { readonly begin: string; readonly end: string } | null;
  readonly only: RegExp | null;
  readonly list: boolean;
  readonly format: 'table' | 'json';
}

export const help = `Tests whether a volume driver conforms to Docker's VolumeDriver protocol.

usage: npm run conformance -- --socket PATH [options]

The tests create, mount and remove volumes of their own. At the end they remove all of these volumes, also after a
failure or SIGINT. They only read the volumes that exist already.

  --socket PATH         the driver's unix socket; for a managed plugin: /run/docker/plugins/ID/NAME.sock
  --create-opt K=V      an option for each created volume, for example size=200M; can be repeated
  --prefix TEXT         the start of the volume names (default: conformance- and some digits)
  --skip-mount          skip the cases that mount volumes
  --volumes N           create volumes until at least N exist before the measurements (default 1)
  --calls N             calls per measurement (default 300)
  --latency-bar MS      highest allowed p99 of Get, List and Capabilities (default 1000)
  --idle SECONDS        how long a connection is idle before it is used again (default 7)
  --limit SECONDS       time limit for each answer (default: Docker's limits, 120 for Create and Mount, else 60)
  --outage-begin CMD    shell command that stops the driver's backend, for example its etcd
  --outage-end CMD      shell command that starts the backend again; the outage cases need both commands
  --only PATTERN        run the cases whose "group: name" matches this regular expression
  --list                print the cases and run none
  --format FORMAT       table (default) or json
  --help                print this help

exit code: 0 all cases passed or were skipped, 1 a case failed, 2 the run is incomplete (invalid option, no driver at
the socket, SIGINT)
`;

export class UsageError extends Error {}

const options = {
  socket: { type: 'string' },
  'create-opt': { type: 'string', multiple: true },
  prefix: { type: 'string' },
  'skip-mount': { type: 'boolean' },
  volumes: { type: 'string' },
  calls: { type: 'string' },
  'latency-bar': { type: 'string' },
  idle: { type: 'string' },
  limit: { type: 'string' },
  'outage-begin': { type: 'string' },
  'outage-end': { type: 'string' },
  only: { type: 'string' },
  list: { type: 'boolean' },
  format: { type: 'string' },
  help: { type: 'boolean' },
} as const;

// oxlint-disable-next-line openebs/no-dense-syntax -- Node derives this type from the options, and has no name for it
type Values = ReturnType<typeof parseArgs<{ options: typeof options }>>['values'];

function parse(argv: readonly string[]): Values {
  try {
    return parseArgs({ args: [...argv], options }).values;
  } catch (reason) {
    throw new UsageError(reason instanceof Error ? reason.message : String(reason));
  }
}

function positive(flag: string, text: string | undefined, fallback: number): number {
  if (text === undefined) return fallback;
  const value = Number(text);
  if (text !== '' && value > 0 && Number.isFinite(value)) return value;
  throw new UsageError(`invalid --${flag} ${JSON.stringify(text)}: use a number above 0`);
}

function parseCreateOpts(given: readonly string[] | undefined): Readonly<Record<string, string>> | null {
  if (given === undefined) return null;
  const entries = given.map((text): [string, string] => {
    const equals = text.indexOf('=');
    if (equals > 0) return [text.slice(0, equals), text.slice(equals + 1)];
    throw new UsageError(`invalid --create-opt ${JSON.stringify(text)}: use KEY=VALUE`);
  });
  return Object.fromEntries(entries);
}

function parseOutage(values: Values): CommandLine['outage'] {
  const { 'outage-begin': begin, 'outage-end': end } = values;
  if (begin === undefined && end === undefined) return null;
  if (begin !== undefined && end !== undefined) return { begin, end };
  throw new UsageError('use --outage-begin and --outage-end together');
}

function parsePattern(text: string | undefined): RegExp | null {
  try {
    return text === undefined ? null : new RegExp(text, 'i');
  } catch (reason) {
    throw new UsageError(`invalid --only: use a regular expression: ${String(reason)}`);
  }
}

function parseFormat(text: string | undefined): 'table' | 'json' {
  if (text === undefined || text === 'table' || text === 'json') return text ?? 'table';
  throw new UsageError(`invalid --format ${JSON.stringify(text)}: use table or json`);
}

/** Null for --help. @throws UsageError */
export function parseCommandLine(argv: readonly string[]): CommandLine | null {
  const values = parse(argv);
  if (values.help === true) return null;
  const list = values.list === true;
  if (values.socket === undefined && !list) throw new UsageError('--socket PATH is missing');
  return {
    socketPath: values.socket ?? '',
    prefix: values.prefix ?? `conformance-${String(process.pid)}${String(Date.now() % 1000)}`,
    createOpts: parseCreateOpts(values['create-opt']),
    limitMs: values.limit === undefined ? null : positive('limit', values.limit, 0) * 1000,
    idleMs: positive('idle', values.idle, 7) * 1000,
    volumes: Math.ceil(positive('volumes', values.volumes, 1)),
    calls: Math.ceil(positive('calls', values.calls, 300)),
    latencyBarMs: positive('latency-bar', values['latency-bar'], 1000),
    skipMount: values['skip-mount'] === true,
    outage: parseOutage(values),
    only: parsePattern(values.only),
    list,
    format: parseFormat(values.format),
  };
}
