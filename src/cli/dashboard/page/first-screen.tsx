/** The first screen: shows whether there are problems, and which data would be lost with each host. */
import type { VNode } from 'preact';
import { count } from '../../output/table.js';
import type { Finding } from '../../status/finding.js';
import type { Overview } from '../messages.js';
import { Operations } from './activity.js';
import { Hosts } from './hosts.js';
import { Few, type OverviewProps, Section } from './parts.js';
import { Projects } from './projects.js';
import { VolumeTable } from './volumes.js';

/** Returns the first line of `status`. */
export function verdictOf({ findings }: Overview): string {
  const problems = findings.filter(({ level }) => level === 'wrong').length;
  return problems === 0 ? 'All is well' : count(problems, 'problem');
}

export function FirstScreen({ overview, isOutdated }: OverviewProps & { isOutdated: boolean }): VNode {
  const { findings, operations } = overview;
  const problems = findings.filter(({ level }) => level === 'wrong');
  const notes = findings.filter(({ level }) => level === 'note');
  const running = (operations ?? []).filter(({ state }) => state === 'running');
  const tone = problems.length === 0 ? 'good' : 'bad';
  return (
    <>
      <div class={`verdict ${isOutdated ? 'warn' : tone}`}>
        <h1 aria-live="polite">{isOutdated ? 'State unknown' : verdictOf(overview)}</h1>
        <Totals overview={overview} />
      </div>
      {problems.length > 0 && <Findings title="Problems" findings={problems} />}
      {running.length > 0 && (
        <Section title="In progress">
          <Operations operations={running} />
        </Section>
      )}
      <Section title="Hosts">
        <Hosts overview={overview} />
      </Section>
      <Section title="Projects">
        <Projects overview={overview} />
      </Section>
      <Section title="Volumes">
        <VolumeTable overview={overview} />
      </Section>
      {notes.length > 0 && <Findings title="Notes" findings={notes} />}
    </>
  );
}

function Totals({ overview: { hosts, volumes } }: OverviewProps): VNode {
  const unsaved = volumes.filter(({ fallback }) => fallback === null).length;
  return (
    <p class="muted">
      {hosts.filter(({ isWell }) => isWell).length} of {count(hosts.length, 'host')} alive ·{' '}
      {count(volumes.length, 'volume')}
      {unsaved > 0 && (
        <>
          {' '}
          · <strong class="toned warn">{unsaved} without a backup</strong>
        </>
      )}
    </p>
  );
}

function Findings({ title, findings }: { title: string; findings: readonly Finding[] }): VNode {
  const items = findings.map(({ level, object, what, meanwhile, todo }) => (
    <div class={`notice ${level === 'wrong' ? 'bad' : 'busy'}`}>
      <p>
        <strong>{object}:</strong> {what}
      </p>
      {meanwhile !== '' && <p class="muted">Meanwhile: {meanwhile}</p>}
      {todo !== '' && (
        <p>
          <strong>To do:</strong> {todo}
        </p>
      )}
    </div>
  ));
  return (
    <Section title={title}>
      <Few items={items} most={4} />
    </Section>
  );
}
