/** The view of one volume. */
import type { ComponentChildren, VNode } from 'preact';
import { few } from '../../../lib/text.js';
import type { VolumeRow } from '../messages.js';
import { VolumeButtons } from './actions.js';
import { Operations } from './activity.js';
import { LiveIo } from './live-io.js';
import { Age, Command, type OverviewProps, Problem, Section } from './parts.js';
import { Timeline } from './timeline.js';
import { LastBackup, State, Used } from './volumes.js';

/** Shows the view. */
export function VolumeDetails({ name, overview }: OverviewProps & { name: string }): VNode {
  const volume = overview.volumes.find((one) => one.name === name);
  if (!volume)
    return (
      <p class="card">
        There is no such volume. It may be in the <a href="#/volumes">trash</a>.
      </p>
    );
  const { backupProblems = [], clone, error, populating, resize, skippedSnapshot } = volume.status;
  const own = (overview.operations ?? []).filter(({ subject }) => subject === name);
  const operations = own.filter((one) => one.state === 'running' || one === own.at(-1));
  return (
    <>
      <div class="title">
        <h1>
          {name} <State {...volume} />
        </h1>
        <VolumeButtons volume={volume} />
      </div>
      {[error, skippedSnapshot, ...backupProblems.map(({ text }) => text)].map((text) => (
        <Problem text={text} />
      ))}
      {[clone, populating, resize].map((text) => text !== undefined && <p class="notice busy">{text}</p>)}
      <Facts {...volume} />
      {operations.length > 0 && (
        <Section title="Last operation">
          <Operations operations={operations} />
        </Section>
      )}
      <Section title="Reads and writes">
        <LiveIo volume={name} />
      </Section>
      <Section title="Snapshots and backups">
        <Timeline volume={volume} />
      </Section>
      <Section title="Commands">
        <Commands name={name} />
      </Section>
    </>
  );
}

function Facts(volume: VolumeRow): VNode {
  const { containers, createdAt, status } = volume;
  const { attachedHost = '', host = '', pool = '' } = status;
  const facts: Record<string, ComponentChildren> = {
    Used: <Used {...volume} />,
    'Data on': `${host || 'Ceph'}, pool ${pool}`,
    'Attached to': attachedHost || 'no host',
    Containers: few(containers) || '–',
    'File system': status.fs,
    Created: <Age time={createdAt} />,
    'Last backup': <LastBackup {...volume} />,
    'Last verification': <Age time={status.backupVerifiedAt} />,
  };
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

function Commands({ name }: { name: string }): VNode {
  const commands = {
    'Back it up every day': ['volume', 'update', name, '-o', 'backup=daily:7'],
    'Verify its last backup': ['backup', 'verify', name],
    'Move it to another host': ['volume', 'move', name, 'HOST', '--restart'],
    'Remove it': ['volume', 'rm', name],
  };
  return (
    <dl class="card commands">
      {Object.entries(commands).map(([title, words]) => (
        <>
          <dt>{title}</dt>
          <dd>
            <Command words={words} />
          </dd>
        </>
      ))}
    </dl>
  );
}
