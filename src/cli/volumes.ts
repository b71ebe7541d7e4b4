/** Lists, inspects and forgets volumes. */
import type { NodesMessage, VolumesMessage } from '../admin/messages.js';
import { quote } from '../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Output, type Run } from './command.js';
import { type InspectOptions, notFound, forEachName, showFound } from './inspect.js';
import { askNodes, findNode } from './nodes.js';
import { facts, size, table } from './output/table.js';
import type { ServiceViews, VolumeColumn } from './service-views.js';
import { deletedTable } from './trash.js';

interface ListOptions {
  readonly filter: readonly string[];
  readonly quiet: boolean;
  readonly deleted: boolean;
}

type Volume = VolumesMessage['volumes'][number];

export const listVolumes: Run<ListOptions> = async (call, context) => {
  const { nodes, problem } = await askNodes(context);
  const matches = filterOf(call.options.filter, nodes);
  if (call.options.deleted) return listDeleted(context, matches, call.options.quiet);
  const { volumes } = await context.admin.get('/v1/volumes');
  const found = volumes.filter(matches).sort((a, b) => (a.name < b.name ? -1 : 1));
  return {
    document: { volumes: found },
    items: found,
    text: call.options.quiet
      ? found.map(({ name }) => `${name}\n`).join('')
      : volumeTable(found, context.services),
    notes:
      problem === null || call.options.quiet
        ? []
        : [`the state of volumes on other hosts is unknown or outdated: ${problem}`],
  };
};

/** Lists the trash. `isQuiet` shows IDs: "volume rm --now" deletes from the trash only by ID. */
async function listDeleted(
  { admin }: CommandContext,
  matches: (volume: Filtered) => boolean,
  isQuiet: boolean,
): Promise<Output> {
  const { volumes } = await admin.get('/v1/trash');
  const found = volumes.filter((volume) => matches({ name: volume.name, status: volume }));
  const text = isQuiet ? found.map(({ id }) => `${id}\n`).join('') : deletedTable(found);
  return { document: { volumes: found }, items: found, text };
}

export const inspectVolumes: Run<InspectOptions> = async (call, context) => {
  const { volumes } = await context.admin.get('/v1/volumes');
  const names = volumes.map(({ name }) => name);
  const found = call.names.map(
    (name) => volumes.find((volume) => volume.name === name) ?? notFound('volume', name, names),
  );
  return showFound(call, found, (volume) => details(volume, context.services));
};

export const forgetVolumes: Run = ({ names }, { admin }) =>
  forEachName(names, 'forgotten', (name) => admin.remove('/v1/volumes/:name', { name }));

/** What filters look at. */
type Filtered = Pick<Volume, 'name' | 'status'>;

type Matches = (volume: Filtered, value: string, idOf: (node: string) => string) => boolean;

const filters: Readonly<Record<string, Matches>> = {
  name: ({ name }, value) => name.includes(value),
  state: ({ status }, value) => status.state === value,
  node: ({ status }, value, idOf) => [status.node, status.host].includes(idOf(value)),
  attached: ({ status }, value, idOf) => [status.attachedTo, status.attachedHost].includes(idOf(value)),
  fs: ({ status }, value) => status.fs === value,
  pool: ({ status }, value) => status.pool === value,
  unhealthy: ({ status }, value) => String((status.error ?? '') !== '') === value,
};

/**
 * Combines the values of `--filter`. Filters with the same key are alternatives; filters with different keys
 * must all match.
 * @throws Failure `usage` for an invalid filter
 */
function filterOf(texts: readonly string[], nodes: NodesMessage['nodes']): (volume: Filtered) => boolean {
  const idOf = (name: string): string => {
    const found = findNode(nodes, name);
    if (!(found instanceof Failure)) return found.id;
    if (nodes.some(({ id, hostname }) => hostname === name || id.startsWith(name))) throw found;
    // Volumes may still refer to a node that was removed.
    return name;
  };
  const given = texts.map((text) => {
    const [, key = '', value = ''] = /^([^=]*)=(.*)$/.exec(text) ?? [];
    const isValid = key !== 'unhealthy' || ['true', 'false'].includes(value);
    const matches = Object.hasOwn(filters, key) && isValid ? filters[key] : undefined;
    if (matches) return { key, matches: (volume: Filtered) => matches(volume, value, idOf) };
    const allowed = `${Object.keys(filters).join(', ')} (true or false)`;
    const problem = `invalid --filter ${quote(text)}: use KEY=VALUE, where KEY is one of ${allowed}`;
    throw new Failure(exitCodes.usage, problem);
  });
  return (volume) =>
    given.every(({ key }) => given.some((other) => other.key === key && other.matches(volume)));
}

const MAX_ERROR_LENGTH = 60;

function volumeTable(volumes: readonly Volume[], services: readonly ServiceViews[]): string {
  const columns = services.flatMap(({ volumeColumns = [] }) => volumeColumns);
  const titles = columns.map(({ title }) => title);
  const heads = ['NAME', 'STATE', 'SIZE', 'USED', 'FS', 'DATA ON', 'ATTACHED TO', ...titles, 'PROBLEM'];
  return table(
    heads,
    volumes.map((volume) => row(volume, columns)),
  );
}

function row(volume: Volume, columns: readonly VolumeColumn[]): readonly string[] {
  const { name, status } = volume;
  const { state = '', sizeBytes, usedBytes, fs = '', error = '' } = status;
  const { attachedHost = status.attachedTo ?? '' } = status;
  const sizes = [shownSize(sizeBytes), shownSize(usedBytes)];
  const texts = columns.map(({ textOf }) => textOf(volume));
  return [name, state, ...sizes, fs, placeOf(status), attachedHost, ...texts, shorten(error)];
}

/** No host stores a volume in a Ceph pool. */
function placeOf({ node, host = node, pool }: Volume['status']): string {
  return host === '' && pool !== undefined ? `pool ${pool}` : (host ?? '');
}

function shownSize(bytes: number | null | undefined): string {
  return typeof bytes === 'number' ? size(bytes) : '';
}

function shorten(text: string): string {
  return text.length > MAX_ERROR_LENGTH ? `${text.slice(0, MAX_ERROR_LENGTH).trimEnd()}...` : text;
}

function details(volume: Volume, services: readonly ServiceViews[]): string {
  const { name, usedBytes, hostMountpoint, createdAt, status } = volume;
  const { attachedHost = status.attachedTo, mountsHere } = status;
  return facts([
    ['name', name],
    ['id', status.id],
    ['state', status.state],
    ['size', status.size],
    ['resize', status.resize],
    ['autogrow', (status.autogrowBytes ?? 0) > 0 ? `up to ${shownSize(status.autogrowBytes)}` : undefined],
    ['used', shownSize(status.usedBytes)],
    ['free', shownSize(status.freeBytes)],
    ['on disk', shownSize(usedBytes)],
    ...services.flatMap(({ volumeFacts }) => volumeFacts?.(volume) ?? []),
    ['file system', status.fs],
    ['created', createdAt],
    ['from', status.from],
    ['clone', status.clone],
    ['data on', status.host ?? status.node],
    ['pool', status.pool],
    ['target', status.target],
    ['iqn', status.iqn],
    ['vsm', status.vsm],
    ['attached to', attachedHost === '' ? 'no host' : attachedHost],
    ['mounts here', mountsHere === undefined ? undefined : String(mountsHere)],
    ['mounted at', hostMountpoint],
    ['error', status.error],
    ['restorable', status.restorable],
    ['repaired', status.repaired],
  ]);
}
