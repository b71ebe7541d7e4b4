/** The states to which a volume or an application can return, the newest first. */
import type { VNode } from 'preact';
import type { History, HistorySource, PointInTime, Subject, SubjectState } from '../messages.js';
import { pathOf, type Polled, useSource } from './client.js';
import { FilesButton } from './files.js';
import { Age, Command, Few, type OverviewProps, Section, WithCommands } from './parts.js';
import { RunButtons } from './runs.js';

interface TimelineProps extends OverviewProps, Pick<SubjectState, 'blocker'> {
  readonly volumes: readonly string[];
  readonly project?: Subject | undefined;
}

export function Timeline({ blocker, overview, project, volumes }: TimelineProps): VNode | null {
  const query = {
    volumes: volumes.join(),
    ...(project && { project: project.name, host: project.host ?? '' }),
  };
  const users = overview.volumes
    .filter(({ name }) => volumes.includes(name))
    .flatMap((one) => one.applications);
  const subjects = [...volumes, project?.name, ...users.map(({ name }) => name)];
  const operations = (overview.operations ?? []).filter(({ subject }) => subjects.includes(subject));
  // Hooks in a loop are safe here: the sources do not change while the dashboard runs.
  const histories = overview.layout.histories.map((source) => {
    const path = source.needsData && blocker !== null ? null : pathOf(source.things, query);
    return { source, polled: useSource<History>(path, source, operations) };
  });
  if (histories.length === 0) return null;
  const points = histories
    .flatMap(({ polled }) => polled.value?.points ?? [])
    .sort((one, other) => Date.parse(other.time) - Date.parse(one.time));
  return (
    <Section title="Timeline">
      <div class="card timeline">
        <Few
          most={12}
          items={points.map((point) => (
            <Point
              key={JSON.stringify([point.time, point.name, point.wayBack.commands])}
              point={point}
              hasData={blocker === null}
            />
          ))}
        />
        {histories.map(({ source, polled }) => (
          <Missing source={source} blocker={blocker} {...polled} />
        ))}
      </div>
    </Section>
  );
}

/** Says why the timeline lacks the entries of a source. */
function Missing(
  props: Polled<History> & Pick<SubjectState, 'blocker'> & { source: HistorySource },
): VNode | null {
  const {
    error,
    blocker,
    source: { needsData, things },
    value,
  } = props;
  if (needsData && blocker !== null)
    return (
      <p class="muted">
        The {things} cannot be listed while {blocker}.
      </p>
    );
  const problem = error ?? value?.problems.join('; ') ?? '';
  if (problem !== '')
    return (
      <p class="notice warn" role="alert">
        Cannot list all {things}: <WithCommands text={problem} />
      </p>
    );
  if (!value) return <p class="muted">Loading the {things}…</p>;
  return value.points.length === 0 ? <p class="muted">There are no {things} yet.</p> : null;
}

function Point({ point, hasData }: { point: PointInTime; hasData: boolean }): VNode {
  const { details, files, label, name, time, tone, wayBack, withoutData = wayBack } = point;
  const { commands, runs = [], text } = hasData ? wayBack : withoutData;
  return (
    <details class={tone}>
      <summary>
        <Age time={time} />
        <strong>{label}</strong>
        <span>{details}</span>
        <span class="muted">{name}</span>
      </summary>
      <div>
        <p>
          <small>
            State of {new Date(time).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'long' })}
          </small>
        </p>
        <p>
          <WithCommands text={text} />
        </p>
        {commands.length > 0 && <Command lines={commands} />}
        <div class="buttons">
          <RunButtons buttons={runs} />
          {files && <FilesButton query={files} />}
        </div>
      </div>
    </details>
  );
}
