/** The view of one volume. */
import type { ComponentChildren, VNode } from 'preact';
import { few } from '../../../lib/text.js';
import {
  type HistorySource,
  type ShownTime,
  VOLUME,
  type VolumeCommand,
  type VolumeRow,
} from '../messages.js';
import { VolumeButtons } from './actions.js';
import { Operations } from './activity.js';
import { LiveIo } from './live-io.js';
import { Age, Command, type OverviewProps, Problem, Section } from './parts.js';
import { Timeline } from './timeline.js';
import { State, Used, VolumeAge } from './volumes.js';

const REMOVE: VolumeCommand = { purpose: 'Remove it', words: ['volume', 'rm', VOLUME] };

export function VolumeDetails({ name, overview }: OverviewProps & { name: string }): VNode {
  const volume = overview.volumes.find((one) => one.name === name);
  if (!volume)
    return (
      <p class="card">
        There is no such volume. It may be in the <a href="#/volumes">trash</a>.
      </p>
    );
  const { clone, error, populating, resize } = volume.status;
  const { actions, commands, histories, times } = overview.layout;
  const own = (overview.operations ?? []).filter(({ subject }) => subject === name);
  const operations = own.filter((one) => one.state === 'running' || one === own.at(-1));
  return (
    <>
      <div class="title">
        <h1>
          {name} <State {...volume} />
        </h1>
        <VolumeButtons volume={volume} actions={actions} />
      </div>
      {[error, ...volume.problems].map((text) => (
        <Problem text={text} />
      ))}
      {[clone, populating, resize].map((text) => text !== undefined && <p class="notice busy">{text}</p>)}
      <Facts volume={volume} times={times.filter(({ isFact }) => isFact)} />
      {operations.length > 0 && (
        <Section title="Last operation">
          <Operations operations={operations} />
        </Section>
      )}
      <Section title="Reads and writes">
        <LiveIo volume={name} />
      </Section>
      {histories.length > 0 && (
        <Section title={titleOf(histories)}>
          <Timeline volume={volume} sources={histories} />
        </Section>
      )}
      <Section title="Commands">
        <Commands name={name} commands={[...commands, REMOVE]} />
      </Section>
    </>
  );
}

function titleOf(histories: readonly HistorySource[]): string {
  const text = histories.map(({ things }) => things).join(' and ');
  return text.charAt(0).toUpperCase() + text.slice(1);
}

function Facts({ volume, times }: { volume: VolumeRow; times: readonly ShownTime[] }): VNode {
  const { containers, createdAt, status } = volume;
  const { attachedHost = '', host = '', pool = '' } = status;
  const facts: Record<string, ComponentChildren> = {
    Used: <Used {...volume} />,
    'Data on': `${host || 'Ceph'}, pool ${pool}`,
    'Attached to': attachedHost || 'no host',
    Containers: few(containers) || '–',
    'File system': status.fs,
    Created: <Age time={createdAt} />,
  };
  for (const { title } of times) facts[title] = <VolumeAge volume={volume} title={title} />;
  return (
    <dl class="card facts">
      {Object.entries(facts).map(([title, value]) => (
        <div>
          <dt>{title}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

function Commands({ name, commands }: { name: string; commands: readonly VolumeCommand[] }): VNode {
  return (
    <dl class="card commands">
      {commands.map(({ purpose, words }) => (
        <>
          <dt>{purpose}</dt>
          <dd>
            <Command words={words.map((word) => (word === VOLUME ? name : word))} />
          </dd>
        </>
      ))}
    </dl>
  );
}
