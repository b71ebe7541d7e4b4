/** The first screen: the problems, the applications, and which data would be lost with each host. */
import type { VNode } from 'preact';
import { count } from '../../output/table.js';
import { InProgress } from './activity.js';
import { ApplicationLines, ApplicationTable } from './applications.js';
import { Hosts } from './hosts.js';
import { type OverviewProps, Section } from './parts.js';
import { Problems, problemsFor } from './problems.js';

export function FirstScreen({ overview, isOutdated }: OverviewProps & { isOutdated: boolean }): VNode {
  const { applications, unprotected, verdict } = overview;
  const hasProblems = problemsFor({ overview }).length > 0;
  const isUncertain = isOutdated || (!hasProblems && overview.hosts.some(({ isWell }) => !isWell));
  return (
    <>
      <div class={`verdict ${isUncertain ? 'warn' : hasProblems ? 'bad' : 'good'}`}>
        <h1 aria-live="polite">{isOutdated ? 'State unknown' : verdict}</h1>
        <Totals overview={overview} />
        {unprotected !== '' && <p class="toned warn">{unprotected}</p>}
      </div>
      <ApplicationLines overview={overview} />
      {hasProblems && (
        <section aria-label="Problems">
          <Problems overview={overview} />
        </section>
      )}
      <Section title="Applications">
        <ApplicationTable overview={overview} applications={applications} />
      </Section>
      <InProgress overview={overview} />
      <Section title="Hosts">
        <Hosts overview={overview} />
      </Section>
      {problemsFor({ overview, level: 'note' }).length > 0 && (
        <Section title="Notes">
          <Problems overview={overview} level="note" />
        </Section>
      )}
    </>
  );
}

function Totals({ overview: { applications, hosts, volumes } }: OverviewProps): VNode {
  const unsaved = volumes.filter(({ fallback }) => fallback === null).length;
  const running = applications?.filter(({ state }) => state === 'running').length;
  return (
    <p class="muted">
      {applications && applications.length > 0 && (
        <>
          {running} of {count(applications.length, 'application')} running ·{' '}
        </>
      )}
      {hosts.filter(({ isWell }) => isWell).length} of {count(hosts.length, 'host')} alive
      {unsaved > 0 && (
        <>
          {' · '}
          <a class="toned warn" href="#/volumes">
            {count(unsaved, 'volume')} without a backup
          </a>
        </>
      )}
    </p>
  );
}
