/**
 * `logs` shows the logs of the containers of all hosts. It uses the Docker API of the cluster, like `docker
 * --context openebs`.
 */
import { text } from 'node:stream/consumers';
import { composeProjectOf, type InspectImage, labelsOf, PROJECT_LABEL } from '../docker/container-labels.js';
import { type LogLine, type LogQuery, readJson, readLogs } from '../docker/container-logs.js';
import { parseDuration } from '../lib/duration.js';
import { MISSING_HOSTS } from '../docker/engine-api.js';
import { asObject, asText, type JsonObject, parseJson } from '../lib/json.js';
import { plain, quote, splitPair } from '../lib/text.js';
import { type Call, type ExitCode, exitCodes, Failure, type Run } from './command.js';
import { askCluster } from './cluster-engine.js';
import { jsonLine } from './output/table.js';
import { parseTemplate } from './output/template.js';
import { logLineJson } from './json/maintenance.js';
import type { JsonOf } from './json/shape.js';
import { select } from './json/select.js';

interface LogsOptions {
  readonly follow: boolean;
  readonly since: string | undefined;
  readonly tail: number | undefined;
  readonly timestamps: boolean;
  readonly project: readonly string[];
  readonly label: readonly string[];
  readonly host: readonly string[];
}

type LineOptions = Pick<Call<LogsOptions>['options'], 'format' | 'timestamps'>;

const HOST = 'openebs.host';

export const showLogs: Run<LogsOptions, readonly JsonOf<typeof logLineJson>[]> = async (call, context) => {
  const formatLine = lineFormatterFor(call.options);
  const ask = (path: string, signal: AbortSignal) => askCluster(call, { path, signal });
  const { signal } = new AbortController();
  const info = asObject(parseJson(await text(await ask('/info', signal))));
  const missing = Array.isArray(info[MISSING_HOSTS]) ? info[MISSING_HOSTS].map(String) : [];
  for (const reason of missing) context.printError(`WARNING: openebs: ${reason}\n`);
  let exitCode: ExitCode = exitCodes.ok;
  const fail = (problem: string) => {
    context.printError(`${problem}\n`);
    exitCode = exitCodes.failed;
  };
  const unseen = new Set(call.names);
  const inspectImage = (id: string) =>
    readJson(ask, `/images/${encodeURI(id)}/json`, signal).catch(() => null);
  const query: LogQuery = {
    ...queryOf(call, unseen, inspectImage),
    onIncomplete(container, reason) {
      fail(`the log of ${container} is incomplete (${(reason as Error).message}): run the command again`);
    },
  };
  // While the plugin restarts, no connection keeps this process alive.
  const alive = setInterval(() => undefined, 60_000);
  try {
    for await (const line of readLogs(ask, query, signal)) await context.print(formatLine(line));
  } finally {
    clearInterval(alive);
  }
  for (const name of unseen) fail(`no container has the name ${quote(name)}`);
  return { document: [], text: '', exitCode };
};

/**
 * Translates the command line into a query for logs.
 * @param unseen the query removes from this set the names of the containers that it finds
 */
export function queryOf(call: Call<LogsOptions>, unseen: Set<string>, inspectImage: InspectImage): LogQuery {
  const wanted = {
    names: call.names,
    hosts: call.options.host,
    projects: call.options.project,
    labels: call.options.label,
  };
  const nameOf = (container: object) => {
    const { Names, Labels } = container as { Names?: unknown; Labels?: unknown };
    const name = String(Array.isArray(Names) ? Names[0] : '')
      .replace(/^\//, '')
      .replace(/@.*$/, '');
    return `${name}@${asText(asObject(Labels)[HOST])}`;
  };
  const isInProject = async (container: JsonObject) =>
    wanted.projects.includes(asText(labelsOf(container)[PROJECT_LABEL])) &&
    (await composeProjectOf(container, inspectImage)) !== '';
  return {
    since: call.options.since === undefined ? '' : parseSince(call.options.since),
    tail: String(call.options.tail ?? ''),
    follow: call.options.follow,
    nameOf,
    async isWanted(container) {
      const full = nameOf(container);
      const [name = '', host = ''] = full.split('@');
      const labels = asObject(container['Labels']);
      unseen.delete(name);
      unseen.delete(full);
      const hasLabel = (pair: string) => {
        const [label, value] = splitPair(pair);
        return label in labels && (!pair.includes('=') || labels[label] === value);
      };
      return (
        (wanted.names.length === 0 || wanted.names.some((one) => one === name || one === full)) &&
        (wanted.hosts.length === 0 || wanted.hosts.includes(host)) &&
        wanted.labels.every(hasLabel) &&
        (wanted.projects.length === 0 || (await isInProject(container)))
      );
    },
  };
}

/**
 * Converts the value of `--since` to seconds since 1970.
 * @throws Failure `usage` if it is neither a time nor an age
 */
function parseSince(given: string): string {
  if (/^\d+(\.\d+)?$/.test(given)) return given;
  const ago = parseDuration(given);
  const at = ago === undefined ? Date.parse(given) : Date.now() - ago;
  if (!Number.isNaN(at)) return String(at / 1000);
  throw new Failure(
    exitCodes.usage,
    `invalid --since ${quote(given)}: use a time such as 2026-01-02T03:04:05Z, seconds since 1970, or an age such as 10m`,
  );
}

const COLOURS = /\x1b\[[\d;:]*m/g;

/** @throws Failure `usage` for a table: its columns would have to wait for the last line */
export function lineFormatterFor(options: LineOptions): (line: LogLine) => string {
  const { format = '' } = options;
  if (!format.includes('{{')) return (line) => formatLine(options, line);
  if (/^table\s/.test(format))
    throw new Failure(exitCodes.usage, 'logs prints no table: leave the word "table" out of --format');
  const template = parseTemplate(format, logLineJson);
  return (line) => template([{ ...line, text: line.text.replaceAll(COLOURS, '') }]);
}

/**
 * Formats a line with its line break. It drops colours and escapes all other control characters except tabs:
 * with a carriage return or an escape sequence, a container could overwrite its name and pose as another one.
 */
export function formatLine({ format, timestamps }: LineOptions, line: LogLine): string {
  if (format === 'json') return jsonLine(select(logLineJson, line));
  const shown = `${timestamps ? `${line.time} ` : ''}${line.container} | ${line.text.replaceAll(COLOURS, '')}`;
  return `${shown.split('\t').map(plain).join('\t')}\n`;
}
