/** The view of one volume. */
import type { ComponentChildren, VNode } from 'preact';
import { few } from '../../../lib/text.js';
import { type ShownCommand, type ShownTime, type Subject, VOLUME, type VolumeRow } from '../messages.js';
import { Buttons } from './actions.js';
import { InProgress, LastOperation } from './activity.js';
import { LiveIo } from './live-io.js';
import { Age, Commands, Facts, Links, type OverviewProps, Problem, Section } from './parts.js';
import { Timeline } from './timeline.js';
import { State, Used, VolumeAge } from './volumes.js';

const REMOVE: ShownCommand = { purpose: 'Remove it', words: ['volume', 'rm', VOLUME] };

export function VolumeDetails({ name, overview }: OverviewProps & { name: string }): VNode {
  const volume = overview.volumes.find((one) => one.name === name);
  if (!volume)
    return (
      <p class="card">
        There is no such volume. It may be in the <a href="#/volumes">trash</a>.
      </p>
    );
  const { blocker, problems, status } = volume;
  const { clone, error, populating, resize } = status;
  const subject: Subject = { kind: 'volume', name };
  const commands = [...overview.layout.commands, REMOVE].map(({ purpose, words }) => ({
    purpose,
    words: words.map((word) => (word === VOLUME ? name : word)),
  }));
  // While its data is unavailable, its other problems follow from that.
  const errors = blocker === null ? [error, ...problems] : [error];
  return (
    <>
      <div class="title">
        <h1>
          {name} <State {...volume} />
        </h1>
        <Buttons subject={subject} overview={overview} />
      </div>
      {errors.map((text) => (
        <Problem text={text} />
      ))}
      {[clone, populating, resize].map((text) => text !== undefined && <p class="notice busy">{text}</p>)}
      <Facts facts={factsOf(volume, overview.layout.times)} />
      <InProgress overview={overview} subject={name} />
      <LastOperation overview={overview} subject={name} />
      {blocker === null && (
        <Section title="Reads and writes">
          <LiveIo volume={name} />
        </Section>
      )}
      <Timeline overview={overview} volumes={[name]} blocker={blocker} />
      {blocker === null && <Commands commands={commands} />}
    </>
  );
}

function factsOf(volume: VolumeRow, times: readonly ShownTime[]): Record<string, ComponentChildren> {
  const { applications, containers, createdAt, status } = volume;
  const { attachedHost = '', host = '', pool = '' } = status;
  const facts: Record<string, ComponentChildren> = {
    Used: <Used {...volume} />,
    'Data on': `${host || 'Ceph'}, pool ${pool}`,
    'Attached to': attachedHost || 'no host',
    'Belongs to': applications.length === 0 ? '–' : <Links subjects={applications} />,
    Containers: few(containers) || '–',
    'File system': status.fs,
    Created: <Age time={createdAt} />,
  };
  for (const { isFact, title } of times)
    if (isFact) facts[title] = <VolumeAge volume={volume} title={title} />;
  return facts;
}
