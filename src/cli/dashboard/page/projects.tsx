/** The table of the Compose projects of all hosts. */
import type { VNode } from 'preact';
import type { ProjectColumn, ProjectRow, ShownTime, VolumeRow } from '../messages.js';
import { Age, type OverviewProps, VolumeLinks } from './parts.js';
import { type Column, Table } from './table.js';
import { placeOf } from './volumes.js';

interface Row extends ProjectRow {
  /** Those of its volumes that the plugin knows. */
  readonly known: readonly VolumeRow[];
}

/** A project is only as safe as its least protected volume. */
function oldest({ title }: ShownTime): Column<Row> {
  const timesOf = ({ hasLocalVolume, known }: Row) =>
    known
      .map(({ times }) => times[title]?.time ?? '')
      .concat(hasLocalVolume ? '' : [])
      .sort();
  return {
    title,
    value: (row) => Date.parse(timesOf(row)[0] ?? '') || 0,
    show(row) {
      const times = timesOf(row);
      if (times.length === 0) return null;
      if (times[0] !== '') return <Age time={times[0]} />;
      return <span class="muted">{times.at(-1) === '' ? 'none' : 'not of all volumes'}</span>;
    },
  };
}

const firstColumns: readonly Column<Row>[] = [
  {
    title: 'Project',
    value: ({ name }) => name,
    show: ({ kind, name }) => (
      <>
        <strong>{name}</strong> {kind === 'container' && <span class="muted">container</span>}
      </>
    ),
  },
  { title: 'Host', value: ({ host }) => host },
  { title: 'Containers', value: ({ containers }) => containers },
  {
    title: 'Volumes',
    value: ({ volumes }) => volumes.join(' '),
    show: ({ volumes }) => <VolumeLinks names={volumes} />,
  },
  {
    title: 'Data on',
    value: ({ known }) => [...new Set(known.map(({ status }) => placeOf(status)))].join(', '),
  },
];

function textColumn({ title, empty, hint }: ProjectColumn): Column<Row> {
  return {
    title,
    value: ({ texts }) => texts[title] ?? '',
    show: ({ texts }) =>
      texts[title] ?? (
        <span class="muted" title={hint}>
          {empty}
        </span>
      ),
  };
}

export function Projects({ overview: { layout, projectColumns, projects, volumes } }: OverviewProps): VNode {
  const byName = new Map(volumes.map((volume) => [volume.name, volume]));
  const rows = (projects ?? []).map((project) => ({
    ...project,
    known: project.volumes.flatMap((name) => byName.get(name) ?? []),
  }));
  const times = layout.times.filter(({ isColumn }) => isColumn);
  const columns = [...firstColumns, ...times.map(oldest), ...projectColumns.map(textColumn)];
  const empty = projects ? 'No host has a Compose project.' : 'Unknown while etcd does not answer.';
  return (
    <Table
      things="projects"
      rows={rows}
      columns={columns}
      keyOf={({ host, kind, name }) => `${host} ${kind} ${name}`}
      empty={empty}
    />
  );
}
