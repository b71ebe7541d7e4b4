/** The operations and events of all hosts. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { BegunAction, EventRows, OperationRow, Overview, Tone } from '../messages.js';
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
const SENTENCES: Record<OperationRow['state'], string> = {
  running: 'In progress. It continues if you close this.',
  succeeded: 'Done.',
  failed: 'It has failed.',
  canceled: 'It was canceled.',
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
function Operations({ operations }: { operations: readonly OperationRow[] | null }): VNode {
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

/** Shows the operations that run: all, or those of a volume or a project. */
export function InProgress({ overview, subject }: OverviewProps & { subject?: string }): VNode | null {
  const all = subject === undefined ? (overview.operations ?? []) : operationsOf(overview, subject);
  const running = all.filter(({ state }) => state === 'running');
  if (running.length === 0) return null;
  return (
    <Section title="In progress">
      <Operations operations={running} />
    </Section>
  );
}

/** Shows the operation of a volume or a project that has ended last. */
export function LastOperation({ overview, subject }: OverviewProps & { subject: string }): VNode | null {
  const last = operationsOf(overview, subject).findLast(({ state }) => state !== 'running');
  if (!last) return null;
  return (
    <Section title="Last operation">
      <Operations operations={[last]} />
    </Section>
  );
}

function operationsOf({ operations }: Overview, subject: string): OperationRow[] {
  return (operations ?? []).filter((one) => one.subject === subject && one.parent === undefined);
}

/** Follows the operation that a button has begun. Without an ID, the request has done all the work. */
export function OperationState({ id, overview }: OverviewProps & BegunAction): VNode {
  const operation = overview.operations?.find((one) => one.id === id);
  const state = id === undefined ? 'succeeded' : (operation?.state ?? 'running');
  return (
    <div class={`notice ${TONES[state]}`} role="status">
      <p>{SENTENCES[state]}</p>
      {operation && <Progress {...operation} />}
    </div>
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
