/** The table of the applications, and the view of one. */
import type { VNode } from 'preact';
import { count, few } from '../../../lib/text.js';
import type { ApplicationRow, Subject, Tone } from '../messages.js';
import { Buttons } from './actions.js';
import { InProgress, LastOperation } from './activity.js';
import {
  Badge,
  CellText,
  Commands,
  Facts,
  Few,
  Link,
  type OverviewProps,
  Section,
  WithCommands,
} from './parts.js';
import { isSame, Problems, problemsFor } from './problems.js';
import { type Column, Table } from './table.js';
import { Timeline } from './timeline.js';
import { VolumeTable } from './volumes.js';

/** The worst is first. */
const TONES = new Map<ApplicationRow['state'], Tone | 'absent'>([
  ['down', 'bad'],
  ['unknown', 'warn'],
  ['partly running', 'warn'],
  ['running', 'good'],
  ['stopped', 'absent'],
]);

const rankOf = ({ state }: ApplicationRow) => [...TONES.keys()].indexOf(state);

function worstFirst(applications: readonly ApplicationRow[]): ApplicationRow[] {
  return applications.toSorted((one, other) => rankOf(one) - rankOf(other));
}

function State({ state }: ApplicationRow): VNode {
  return <Badge tone={TONES.get(state) ?? 'warn'}>{state}</Badge>;
}

function Name(application: ApplicationRow): VNode {
  const { gaps, kind } = application;
  return (
    <span class="cell">
      <strong>
        <Link {...application} />
      </strong>
      {kind === 'container' && <small>container</small>}
      {gaps.length > 0 && <small class="toned bad">{count(gaps.length, 'gap')}</small>}
    </span>
  );
}

const firstColumns: readonly Column<ApplicationRow>[] = [
  { title: 'Application', value: ({ name }) => name, show: Name },
  { title: 'State', value: ({ state }) => state, show: State },
];
const hostColumn: Column<ApplicationRow> = { title: 'Host', value: ({ host }) => host };

interface TableProps extends OverviewProps {
  /** Null: they are unknown. */
  readonly applications: readonly ApplicationRow[] | null;
}

export function ApplicationTable({ applications, overview }: TableProps): VNode {
  const columns = overview.layout.safeguards.map((title): Column<ApplicationRow> => ({
    title,
    value: ({ safeguards }) => safeguards[title]?.text ?? '',
    show: ({ safeguards }) => <CellText cell={safeguards[title]} />,
  }));
  return (
    <Table
      things="applications"
      rows={worstFirst(applications ?? [])}
      columns={[...firstColumns, ...(overview.hosts.length > 1 ? [hostColumn] : []), ...columns]}
      keyOf={({ host, kind, name }) => `${host} ${kind} ${name}`}
      empty={
        applications
          ? 'No host has a Compose project, or a container with an openebs volume.'
          : 'Unknown while etcd does not answer.'
      }
    />
  );
}

/** As many as a page of the table has. */
const MOST_LINES = 50;

/** Shows one line for each application. Only a narrow screen has it, where the table is long and far down. */
export function ApplicationLines({ overview: { applications, hosts } }: OverviewProps): VNode | null {
  if (!applications || applications.length === 0) return null;
  const lines = worstFirst(applications).map((one) => (
    <p key={`${one.host} ${one.kind} ${one.name}`}>
      <Link {...one} />
      {hosts.length > 1 && <small>{one.host}</small>}
      <State {...one} />
    </p>
  ));
  return (
    <section class="card lines" aria-label="State of the applications">
      <Few items={lines} most={MOST_LINES} />
    </section>
  );
}

export function ApplicationDetails({ subject, overview }: OverviewProps & { subject: Subject }): VNode {
  const named = overview.applications?.filter(
    ({ kind, name }) => kind === subject.kind && name === subject.name,
  );
  // A bookmark still works after a move or a failover.
  const application = named?.find((one) => isSame(one, subject)) ?? named?.[0];
  if (!application)
    return (
      <p class="card">
        {named ? 'No host has a container of this application.' : 'Unknown while etcd does not answer.'}
      </p>
    );
  const { commands, gaps, host, name, safeguards } = application;
  const volumes = overview.volumes.filter((volume) => application.volumes.includes(volume.name));
  const facts = overview.layout.safeguards.map(
    (title) => [title, <CellText cell={safeguards[title]} />] as const,
  );
  // Most gaps are problems too.
  const shown = problemsFor({ overview, about: application });
  return (
    <>
      <div class="title">
        <div>
          <h1>
            {name} <State {...application} />
          </h1>
          <Summary {...application} />
        </div>
        <Buttons
          subject={application}
          overview={overview}
          runs={application.blocker === null ? application.runs : []}
        />
      </div>
      <Problems overview={overview} about={application} />
      {gaps
        .filter(({ code, key }) => !shown.some((one) => one.code === code && one.key === key))
        .map(({ remedies, todo, what }) => (
          <p class="notice warn">
            <strong>Gap:</strong> {what}. <strong>To do:</strong>{' '}
            <WithCommands text={todo} remedies={remedies} />
          </p>
        ))}
      <Facts facts={Object.fromEntries(facts)} />
      <InProgress overview={overview} subject={name} />
      <Timeline
        key={host}
        overview={overview}
        volumes={application.volumes}
        project={application.kind === 'project' ? application : undefined}
        blocker={application.blocker}
      />
      {volumes.length > 0 && (
        <Section title="Volumes">
          <VolumeTable overview={overview} volumes={volumes} />
        </Section>
      )}
      <LastOperation overview={overview} subject={name} />
      {application.blocker === null && <Commands commands={commands} />}
    </>
  );
}

function Summary({ containers, host, kind, state, stopped }: ApplicationRow): VNode {
  return (
    <p class="muted">
      {kind === 'project' ? `Compose project with ${count(containers.length, 'container')}` : 'Container'} on{' '}
      <Link kind="host" name={host} />
      {state === 'partly running' && `. Not running: ${few(stopped)}`}
    </p>
  );
}
