/** The states to which a volume can return, the newest first. */
import type { VNode } from 'preact';
import type { VolumeHistory, HistorySource, PointInTime, VolumeRow } from '../messages.js';
import { pathOf, type Polled, usePolled } from './client.js';
import { Age, Command, Few, Problem } from './parts.js';

interface TimelineProps {
  readonly volume: VolumeRow;
  readonly sources: readonly HistorySource[];
}

export function Timeline({ volume: { name: volume, historyVersions }, sources }: TimelineProps): VNode {
  // Hooks in a loop are safe here: the sources do not change while the dashboard runs.
  const histories = sources.map((source) => {
    const { things, everyMs } = source;
    return {
      source,
      polled: usePolled<VolumeHistory>(pathOf(things, { volume }), everyMs, historyVersions[things]),
    };
  });
  const points = histories
    .flatMap(({ source, polled }) => (polled.value?.points ?? []).map((point) => ({ ...point, source })))
    .sort((one, other) => Date.parse(other.time) - Date.parse(one.time));
  return (
    <div class="card timeline">
      <Few
        most={12}
        items={points.map((point) => (
          <Point key={point.source.things + point.name} {...point} />
        ))}
      />
      {histories.map(({ source, polled }) => (
        <Gaps things={source.things} {...polled} />
      ))}
    </div>
  );
}

/** Says why the timeline lacks these things. */
function Gaps({ things, value, error }: Polled<VolumeHistory> & { things: string }): VNode | null {
  const problem = error ?? value?.problems.join('; ') ?? '';
  if (problem !== '') return <Problem text={`Cannot list the ${things}: ${problem}`} />;
  if (!value) return <p class="muted">Loading the {things}…</p>;
  return value.points.length === 0 ? <p class="muted">It has no {things}.</p> : null;
}

function Point({ command, details, name, time, source }: PointInTime & { source: HistorySource }): VNode {
  return (
    <details class={source.tone}>
      <summary>
        <Age time={time} />
        <strong>
          {source.label} {name}
        </strong>
        <span class="muted">{details}</span>
      </summary>
      <p>This restarts the containers of the volume with the data of {new Date(time).toLocaleString()}:</p>
      <Command words={command} />
    </details>
  );
}
