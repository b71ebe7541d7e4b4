/** A view whose tables come from a service. */
import type { VNode } from 'preact';
import { AGE, type Listing, type ServicePage, type TableSource } from '../messages.js';
import { pathOf, useSource } from './client.js';
import { CellText, type OverviewProps, Problem, Section } from './parts.js';
import { type Column, Table } from './table.js';

export function ServiceTables({ page, overview }: OverviewProps & { page: ServicePage }): VNode {
  return (
    <>
      <h1>{page.title}</h1>
      {page.tables.map((source) => (
        <ServiceTable key={source.request} source={source} overview={overview} />
      ))}
    </>
  );
}

function ServiceTable({ source, overview }: OverviewProps & { source: TableSource }): VNode {
  const { empty, request, title } = source;
  const { value, error } = useSource<Listing>(pathOf(request), source, overview.operations ?? []);
  const titles = new Set(value?.rows.flatMap((row) => Object.keys(row)));
  return (
    <Section title={title}>
      <Problem text={error ?? value?.problems.join('; ')} />
      {value ? (
        <Table
          things={title.toLowerCase()}
          rows={value.rows}
          columns={Array.from(titles, columnOf)}
          empty={empty}
        />
      ) : (
        error === undefined && <p class="card muted">Loading…</p>
      )}
    </Section>
  );
}

function columnOf(title: string): Column<Listing['rows'][number]> {
  return {
    title,
    value({ [title]: cell }) {
      // These times have one format, so they also sort as texts.
      return cell?.text.replace(AGE, cell.time ?? '') ?? '';
    },
    show: (row) => <CellText cell={row[title]} />,
  };
}
