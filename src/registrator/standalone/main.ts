/**
 * The stand-alone registrator, without the volume driver: one process, in a container or directly on a host
 * with Node.
 */
import { once } from 'node:events';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import { createLog, type Log } from '../../log.js';
import type { DryRun } from './dry-run.js';
import type { Running } from './run.js';
import { type CommandLine, readCommandLine, usage } from './settings.js';

const EXIT_USAGE = 64;
const EXIT_FAILED = 1;
const EXIT_INTERNAL = 70;
/** `docker stop` kills a container after 10 s. The process exits earlier by itself. */
const EXIT_MS = 8_500;

async function main(): Promise<number> {
  const line = readCommandLine(process.argv.slice(2), process.env);
  if (line.flags['help'] === true) return print(usage());
  if (line.flags['version'] === true) return print(`${await version()}\n`);
  return execute(line);
}

async function execute(line: CommandLine): Promise<number> {
  const [command = 'run', ...rest] = line.words;
  if (command === 'policy' && rest[0] === 'test' && rest.length === 2)
    return runPolicyTest(line, rest[1] ?? '');
  if (command !== 'run' || rest.length > 0)
    throw new AppError(
      'invalid_argument',
      `there is no command ${quote(line.words.join(' '))}: ${remedyFor(command)}`,
    );
  const log = createLog(line.settings.LOG_LEVEL);
  for (const note of line.notes) log.warn(note);
  return line.flags['dry-run'] === true ? runDryRun(line, log) : run(line, log);
}

/**
 * Tells users of other registrators, who often give the address of the registry without a flag, which flags
 * to use.
 */
function remedyFor(word: string): string {
  return word.includes('://') ? 'give addresses with --etcd-endpoints or --consul-address' : 'see --help';
}

/**
 * Waits until everything is written. Otherwise the process would exit first, and a pipe takes only 64 KiB at
 * once.
 */
function print(text: string): Promise<number> {
  return new Promise((resolve, reject) => {
    process.stdout.write(text, (error) => {
      if (error) reject(error);
      else resolve(0);
    });
  });
}

async function version(): Promise<string> {
  const { readFile } = await import('node:fs/promises');
  const text = await readFile(new URL('../../../package.json', import.meta.url), 'utf8');
  return (JSON.parse(text) as { version: string }).version;
}

async function runPolicyTest({ settings, flags }: CommandLine, policy: string): Promise<number> {
  const { testPolicy } = await import('./policy-test.js');
  const { hostname } = await import('node:os');
  const textOf = (flag: string) => (typeof flags[flag] === 'string' ? flags[flag] : undefined);
  const input = textOf('input');
  if (input === undefined)
    throw new AppError(
      'invalid_argument',
      '--input is missing: give --input FILE, a file with the output of docker inspect',
    );
  const node = {
    id: settings.NODE_ID === '' ? 'NODE' : settings.NODE_ID,
    hostname: hostname(),
    address: settings.ADDRESS ?? '127.0.0.1',
  };
  const remark = (text: string) => void process.stderr.write(`${text}\n`);
  const found = await testPolicy({
    policy,
    input,
    config: textOf('config'),
    kind: textOf('kind'),
    node,
    remark,
  });
  return print(showKeys(found, formatOf(flags)));
}

function formatOf({ format = 'text' }: CommandLine['flags']): 'text' | 'json' {
  if (format === 'text' || format === 'json') return format;
  throw new AppError('invalid_argument', `--format ${String(format)} is not supported: give text or json`);
}

/** Turns the log off, because it would mix with the result on standard output. */
async function runDryRun({ settings, flags }: CommandLine, log: Log): Promise<number> {
  const format = formatOf(flags);
  const { dryRun } = await import('./dry-run.js');
  log.level = 'silent';
  const ctx: Ctx = { log, signal: AbortSignal.timeout(120_000), requestId: 'dry-run' };
  return print(showDryRun(await dryRun(ctx, settings), format));
}

async function run({ settings }: CommandLine, log: Log): Promise<number> {
  const { connectStores, startRegistrator, serveHttp } = await import('./run.js');
  const stopping = new AbortController();
  for (const signal of ['SIGTERM', 'SIGINT'] as const) {
    process.once(signal, () => {
      log.info({ signal, registrations: settings.AT_STOP }, 'stopping');
      setTimeout(() => process.exit(0), EXIT_MS).unref();
      stopping.abort();
    });
  }
  let running: Running | null = null;
  const http = settings.LISTEN && (await serveHttp(settings.LISTEN, () => running, log));
  const ctx: Ctx = { log, signal: stopping.signal, requestId: 'registrator' };
  try {
    running = await startRegistrator(ctx, settings, await connectStores(settings, log));
    if (!stopping.signal.aborted) await once(stopping.signal, 'abort');
    await running.close();
  } catch (reason) {
    if (!stopping.signal.aborted) throw reason;
  } finally {
    http?.close();
    http?.closeAllConnections();
  }
  return 0;
}

type Format = 'text' | 'json';

function showKeys(found: ReadonlyMap<string, string>, format: Format): string {
  const sorted = [...found].toSorted(([a], [b]) => (a < b ? -1 : 1));
  if (format === 'json') return `${JSON.stringify(Object.fromEntries(sorted), null, 2)}\n`;
  if (sorted.length === 0) return 'the policy registers nothing\n';
  return sorted.map(([key, value]) => `${key} = ${value}\n`).join('');
}

/**
 * Marks keys to create with `+`, to change with `~`, and to remove with `-`. `!` marks keys of other
 * programs, which stay.
 */
function showDryRun(found: DryRun, format: Format): string {
  if (format === 'json') return `${JSON.stringify(found, null, 2)}\n`;
  const changes = found.differences.map(({ key, now, then, isForeign }) => {
    if (isForeign) return `! ${key} = ${now ?? ''}`;
    if (then === null) return `- ${key} = ${now ?? ''}`;
    return now === null ? `+ ${key} = ${then}` : `~ ${key} = ${now} -> ${then}`;
  });
  const problems = found.problems.map(({ name, object, problem }) => `  ${name}: ${object}: ${problem}`);
  const count = (sign: string) => changes.filter((line) => line.startsWith(sign)).length;
  const summary =
    `${String(count('+'))} to create, ${String(count('~'))} to change, ${String(count('-'))} to remove, ` +
    `${String(count('!'))} not written, because they belong to other programs; ${String(found.unchanged)} up to date`;
  return [...changes, ...(problems.length > 0 ? ['problems:', ...problems] : []), summary, ''].join('\n');
}

process.on('unhandledRejection', (reason) => {
  process.stderr.write(`error: ${AppError.from(reason).message}\n`);
  process.exit(EXIT_INTERNAL);
});

// Keeps the process alive: the timers for retries do not, for example while the Docker engine is unavailable.
setInterval(() => undefined, 3_600_000);

try {
  process.exitCode = await main();
} catch (reason) {
  const error = AppError.from(reason);
  process.stderr.write(`error: ${error.message}\n`);
  process.exitCode = error.code === 'invalid_argument' ? EXIT_USAGE : EXIT_FAILED;
}
process.exit();
