/** The tables of the volumes and of the trash. */
import type { VNode } from 'preact';
import { useContext } from 'preact/hooks';
import { few } from '../../../lib/text.js';
import type { DeletedVolumeView } from '../../../volumes/trash/deleted-volumes.js';
import { size, span } from '../../output/table.js';
import { hasNoLimit } from '../../volume-size.js';
import type { ShownTime, VolumeRow } from '../messages.js';
import { RestoreButton } from './actions.js';
import { Age, Badge, UsageBar, Now, type OverviewProps, Section, Link, Links } from './parts.js';
import { type Column, Table } from './table.js';

type Status = VolumeRow['status'];

/** Names the host that stores a volume, or its Ceph pool. */
function locationOf({ host = '', pool = '' }: Status): string {
  return host === '' && pool !== '' ? `pool ${pool}` : host;
}

export function State({ status: { state = 'unknown' } }: VolumeRow): VNode {
  const isChanging = state === 'creating' || state === 'removing';
  return <Badge tone={state === 'ready' ? 'good' : isChanging ? 'busy' : 'bad'}>{state}</Badge>;
}

/** As in `df`. The size would be misleading if the pool or the file system holds space back. */
function shareOf({ usedBytes = 0, freeBytes = 0 }: Status): number {
  return usedBytes / Math.max(1, usedBytes + freeBytes);
}

/** Shows how full a volume is. */
export function Used({ status }: VolumeRow): VNode {
  const { usedBytes, freeBytes = 0 } = status;
  const sizeBytes = hasNoLimit(status) ? (usedBytes ?? 0) + freeBytes : (status.sizeBytes ?? 0);
  if (usedBytes === undefined || sizeBytes === 0)
    return (
      <span class="muted" title="No host has measured it yet">
        {hasNoLimit(status) ? '–' : `– of ${size(sizeBytes)}`}
      </span>
    );
  return <UsageBar usedBytes={usedBytes} sizeBytes={sizeBytes} share={shareOf(status)} />;
}

/** Shows the age of one of the times that the services report for a volume, and its problem. */
export function VolumeAge({ volume, title }: { volume: VolumeRow; title: string }): VNode {
  const { time, problem } = volume.times[title] ?? {};
  return (
    <>
      <Age time={time} /> {problem !== undefined && <Badge tone="bad">{problem}</Badge>}
    </>
  );
}

const timeOf = (time = '') => Date.parse(time) || 0;

const volumeColumns: readonly Column<VolumeRow>[] = [
  { title: 'Volume', value: ({ name }) => name, show: ({ name }) => <Link kind="volume" name={name} /> },
  { title: 'State', value: ({ status }) => status.state ?? '', show: State },
  { title: 'Used', value: ({ status }) => shareOf(status), show: Used },
  { title: 'Data on', value: ({ status }) => locationOf(status) },
  { title: 'Attached to', value: ({ status }) => status.attachedHost ?? '' },
  {
    title: 'Belongs to',
    value: ({ applications }) => few(applications.map(({ name }) => name)),
    show: ({ applications }) => applications.length > 0 && <Links subjects={applications} />,
  },
];

function timeColumn({ title }: ShownTime): Column<VolumeRow> {
  return {
    title,
    value: ({ times }) => timeOf(times[title]?.time),
    show: (volume) => <VolumeAge volume={volume} title={title} />,
  };
}

const trashColumns: readonly Column<DeletedVolumeView>[] = [
  { title: 'Volume', value: ({ name }) => name },
  { title: 'On disk', value: (one) => one.allocatedBytes, show: (one) => size(one.allocatedBytes) },
  { title: 'Data on', value: locationOf },
  { title: 'Deleted', value: (one) => timeOf(one.deletedAt), show: (one) => <Age time={one.deletedAt} /> },
  {
    title: 'Kept for',
    value: (one) => timeOf(one.expiresAt),
    show: (one) => <TimeLeft until={one.expiresAt} />,
  },
  { title: '', value: () => '', show: ({ id, name }) => <RestoreButton id={id} name={name} /> },
];

function TimeLeft({ until }: { until: string }): VNode {
  return <>up to {span(Math.max(0, Date.parse(until) - useContext(Now)) / 1000)}</>;
}

/** Shows the given volumes, or all. */
export function VolumeTable({
  overview,
  volumes = overview.volumes,
}: OverviewProps & { volumes?: readonly VolumeRow[] }): VNode {
  const { layout } = overview;
  const columns = [...volumeColumns, ...layout.times.filter(({ isColumn }) => isColumn).map(timeColumn)];
  const empty = 'There are no volumes yet. Create one with "docker volume create -d openebs -o size=20G db"';
  return <Table things="volumes" rows={volumes} columns={columns} keyOf={({ name }) => name} empty={empty} />;
}

export function Volumes({ overview }: OverviewProps): VNode {
  return (
    <>
      <h1>Volumes</h1>
      <VolumeTable overview={overview} />
      <Section title="Trash">
        <Table
          things="deleted volumes"
          rows={overview.trash}
          columns={trashColumns}
          keyOf={({ id }) => id}
          empty="The trash is empty."
        />
      </Section>
    </>
  );
}
