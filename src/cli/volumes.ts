/** Lists, inspects, adopts and forgets volumes. */
import type { NodesMessage, VolumesMessage } from '../admin/messages.js';
import { UP_TO_DISK } from '../lib/size.js';
import { quote } from '../lib/text.js';
import { exitCodes, Failure, type Run } from './command.js';
import { type InspectOptions, notFound, forEachName, showFound } from './inspect.js';
import { askNodes, findNode } from './nodes.js';
import { type Filter, type ListOptions, listOf } from './output/listing.js';
import { facts, size } from './output/table.js';
import type { ServiceViews, VolumeColumn } from './service-views.js';
import { deletedHeads, deletedRow, withDeletedColumns } from './trash.js';
import { hasNoLimit, NO_LIMIT } from './volume-size.js';
import type { adoptedVolumeJson, DeletedVolumeRow, forgottenVolumesJson, VolumeRow } from './json/volumes.js';
import type { JsonOf } from './json/shape.js';

interface VolumeListOptions extends ListOptions {
  readonly deleted: boolean;
}

type Volume = VolumesMessage['volumes'][number];

export const listVolumes: Run<VolumeListOptions, readonly VolumeRow[] | readonly DeletedVolumeRow[]> = async (
  { options },
  context,
) => {
  const { nodes, problem } = await askNodes(context);
  const invalid = options.filter.find((text) => /^unhealthy=(?!(true|false)$)/.test(text));
  if (invalid !== undefined)
    throw new Failure(exitCodes.usage, `invalid --filter ${quote(invalid)}: use true or false`);
  if (options.deleted) {
    const items = (await context.admin.get('/v1/trash')).volumes.map(withDeletedColumns);
    const filters = filtersOf<DeletedVolumeRow>(nodes, (volume) => volume);
    // "volume rm --now" deletes from the trash only by ID.
    return listOf({ items, heads: deletedHeads, rowOf: deletedRow, idOf: ({ id }) => id, filters }, options);
  }
  const { volumes } = await context.admin.get('/v1/volumes');
  const columns = context.services.flatMap(({ volumeColumns = [] }) => volumeColumns);
  const titles = columns.map(({ title }) => title);
  const heads = ['NAME', 'STATE', 'SIZE', 'USED', 'FS', 'DATA ON', 'ATTACHED TO', ...titles, 'PROBLEM'];
  const items = volumes.toSorted((a, b) => (a.name < b.name ? -1 : 1)).map(withColumns);
  const filters = filtersOf<VolumeRow>(nodes, ({ status }) => status);
  return {
    ...listOf({ items, heads, rowOf: (volume) => row(volume, columns), filters }, options),
    notes:
      problem === null || options.quiet
        ? []
        : [`the state of volumes on other hosts is unknown or outdated: ${problem}`],
  };
};

export const inspectVolumes: Run<InspectOptions, readonly Volume[]> = async (call, context) => {
  const { volumes } = await context.admin.get('/v1/volumes');
  const names = volumes.map(({ name }) => name);
  const found = call.names.map(
    (name) => volumes.find((volume) => volume.name === name) ?? notFound('volume', name, names),
  );
  return showFound(call, found, (volume) => details(volume, context.services));
};

export const adoptVolume: Run<{ readonly as: string | undefined }, JsonOf<typeof adoptedVolumeJson>> = async (
  { names: [id = ''], options },
  { admin },
) => {
  const { name } = await admin.post('/v1/volumes/adopt', { id, newName: options.as });
  return { document: { volume: name }, text: `${name}\n` };
};

export const forgetVolumes: Run<unknown, JsonOf<typeof forgottenVolumesJson>> = ({ names }, { admin }) =>
  forEachName(names, 'forgotten', (name) => admin.remove('/v1/volumes/:name', { name }));

/** Returns the filters for facts that have no column. */
function filtersOf<Item>(
  nodes: NodesMessage['nodes'],
  statusOf: (item: Item) => Volume['status'],
): Record<string, Filter<Item>> {
  const idOf = (name: string): string => {
    const found = findNode(nodes, name);
    if (!(found instanceof Failure)) return found.id;
    if (nodes.some(({ id, hostname }) => hostname === name || id.startsWith(name))) throw found;
    // Volumes may still refer to a host that was removed.
    return name;
  };
  return {
    host: (item, value) => [statusOf(item).node, statusOf(item).host].includes(idOf(value)),
    attached: (item, value) => [statusOf(item).attachedTo, statusOf(item).attachedHost].includes(idOf(value)),
    pool: (item, value) => statusOf(item).pool === value,
    unhealthy: (item, value) => String((statusOf(item).error ?? '') !== '') === value,
  };
}

const MAX_ERROR_LENGTH = 60;

function withColumns(volume: Volume): VolumeRow {
  const { status } = volume;
  const { state = '', sizeBytes, usedBytes, fs = '', error = '' } = status;
  const { attachedHost = status.attachedTo ?? '' } = status;
  const sizes = { size: hasNoLimit(status) ? NO_LIMIT : shownSize(sizeBytes), used: shownSize(usedBytes) };
  return {
    ...volume,
    ...sizes,
    state,
    fs,
    dataOn: locationOf(status),
    attachedTo: attachedHost,
    problem: error,
  };
}

function row(volume: VolumeRow, columns: readonly VolumeColumn[]): readonly string[] {
  const { name, state, used, fs, dataOn, attachedTo, problem } = volume;
  const texts = columns.map(({ textOf }) => textOf(volume));
  return [name, state, volume.size, used, fs, dataOn, attachedTo, ...texts, shorten(problem)];
}

/** No host stores a volume in a Ceph pool. */
function locationOf({ node, host = node, pool }: Volume['status']): string {
  return host === '' && pool !== undefined ? `pool ${pool}` : (host ?? '');
}

function shownSize(bytes: number | null | undefined): string {
  return typeof bytes === 'number' ? size(bytes) : '';
}

function shorten(text: string): string {
  return text.length > MAX_ERROR_LENGTH ? `${text.slice(0, MAX_ERROR_LENGTH).trimEnd()}...` : text;
}

function details(volume: Volume, services: readonly ServiceViews[]): string {
  const { name, allocatedBytes, hostMountpoint, createdAt, status } = volume;
  const { attachedHost = status.attachedTo, mountsHere } = status;
  return facts([
    ['name', name],
    ['id', status.id],
    ['state', status.state],
    ['size', status.size],
    ['resize', status.resize],
    ['autogrow', describeAutogrow(status.autogrowBytes ?? 0)],
    ['used', shownSize(status.usedBytes)],
    ['free', shownSize(status.freeBytes)],
    ['on disk', shownSize(allocatedBytes)],
    ...services.flatMap(({ volumeFacts }) => volumeFacts?.(volume) ?? []),
    ['file system', status.fs],
    ['created', createdAt],
    ['from', status.from],
    ['clone', status.clone],
    ['data on', status.host ?? status.node],
    ['pool', status.pool],
    ['target', status.target],
    ['iqn', status.iqn],
    ['vsm', status.vsm === 'asleep' ? 'asleep until another host mounts the volume' : status.vsm],
    ['attached to', attachedHost === '' ? 'no host' : attachedHost],
    ['mounts here', mountsHere === undefined ? undefined : String(mountsHere)],
    ['mounted at', hostMountpoint],
    ['error', status.error],
    ['restorable', status.restorable],
    ['repaired', status.repaired],
  ]);
}

function describeAutogrow(bytes: number): string | undefined {
  if (bytes === UP_TO_DISK) return 'with the disk of its pool';
  return bytes > 0 ? `up to ${shownSize(bytes)}` : undefined;
}
