/** The operations and events of all hosts. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { EventRows, OperationRow, Tone } from '../messages.js';
import { pathOf, usePolled } from './client.js';
import { Age, Badge, Command, type OverviewProps, Problem, Section } from './parts.js';
import { type Column, Table } from './table.js';

const EVENTS_EVERY_MS = 10_000;
const TONES: Record<OperationRow['state'], Tone> = {
  running: 'busy',
  succeeded: 'good',
  failed: 'bad',
  canceled: 'warn',
};

const operationColumns: readonly Column<OperationRow>[] = [
  { title: 'Operation', value: ({ kind, subject }) => `${kind} of ${subject}` },
  {
    title: 'State',
    value: ({ state }) => state,
    show: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge>,
  },
  { title: 'Host', value: ({ host }) => host },
  {
    title: 'Started',
    value: (one) => Date.parse(one.createdAt),
    show: (one) => <Age time={one.createdAt} />,
  },
  { title: 'Details', value: ({ details }) => details, show: Progress, isLong: true },
];

function Progress({ details, id, progress, state }: OperationRow): VNode {
  if (state !== 'running') return <>{details}</>;
  return (
    <>
      {details}
      {progress && <progress aria-label={details} value={progress.doneBytes} max={progress.totalBytes} />}
      <Command lines={[['openebs', 'operation', 'cancel', id]]} />
    </>
  );
}

/**
 * Shows operations, the newest first. A child that has succeeded only repeats its parent. Null: they are
 * unknown.
 */
export function Operations({ operations }: { operations: readonly OperationRow[] | null }): VNode {
  const empty = operations ? 'No operation has run recently.' : 'Unknown while etcd does not answer.';
  return (
    <Table
      things="operations"
      rows={
        operations
          ?.filter(({ parent, state }) => parent === undefined || state !== 'succeeded')
          .toReversed() ?? []
      }
      columns={operationColumns}
      keyOf={({ id }) => id}
      empty={empty}
    />
  );
}

/** Shows the operations of a volume or a project that run, or else its last one. */
export function LastOperation({ overview, subject }: OverviewProps & { subject: string }): VNode | null {
  const own = (overview.operations ?? []).filter(
    (one) => one.subject === subject && one.parent === undefined,
  );
  const shown = own.filter((one) => one.state === 'running' || one === own.at(-1));
  if (shown.length === 0) return null;
  return (
    <Section title="Last operation">
      <Operations operations={shown} />
    </Section>
  );
}

const eventColumns: readonly Column<readonly string[]>[] = [
  { title: 'Time', value: ([time = '']) => Date.parse(time), show: ([time]) => <Age time={time} /> },
  ...['Host', 'Type', 'Action', 'Object', 'Attributes'].map((title, index) => ({
    title,
    value: (row: readonly string[]) => row[index + 1] ?? '',
    isLong: title === 'Attributes',
  })),
];

export function Activity({ overview }: OverviewProps): VNode {
  const [showsAll, setShowsAll] = useState(false);
  const { value: events, error } = usePolled<EventRows>(
    pathOf('events', { all: String(showsAll) }),
    EVENTS_EVERY_MS,
  );
  const toggle = () => {
    setShowsAll(!showsAll);
  };
  return (
    <>
      <h1>Activity</h1>
      <Section title="Operations">
        <Operations operations={overview.operations} />
      </Section>
      <Section title="Newest events">
        <label class="filter">
          <input type="checkbox" checked={showsAll} onChange={toggle} /> Show the containers of the plugin
        </label>
        <Problem text={error} />
        {events && (
          <Table things="events" rows={events} columns={eventColumns} empty="There are no events." />
        )}
      </Section>
    </>
  );
}
