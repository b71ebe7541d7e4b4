/** The problems and the notes of `status`, with links and buttons. */
import type { VNode } from 'preact';
import type { ProblemCard, Subject } from '../messages.js';
import { Few, Link, type OverviewProps, WithCommands } from './parts.js';
import { RunButtons } from './runs.js';

interface ProblemsProps extends OverviewProps {
  /** Default: `wrong`. */
  readonly level?: ProblemCard['level'];
  /** Shows only those that link to this. */
  readonly about?: Subject;
}

export function problemsFor({ about, level = 'wrong', overview }: ProblemsProps): ProblemCard[] {
  return overview.problems.filter(
    (problem) => problem.level === level && (!about || problem.subjects.some((one) => isSame(one, about))),
  );
}

export function isSame(one: Subject, other: Subject): boolean {
  return one.kind === other.kind && one.name === other.name && one.host === other.host;
}

export function Problems(props: ProblemsProps): VNode {
  const items = problemsFor(props).map((problem) => (
    <Card key={`${problem.code} ${problem.key}`} problem={problem} {...props} />
  ));
  return <Few items={items} most={4} />;
}

function Card({ about, problem }: Pick<ProblemsProps, 'about'> & { problem: ProblemCard }): VNode {
  const { consequences, lead, level, meanwhile, object, remedies, runs, subjects, todo, what } = problem;
  const hidden = [...(meanwhile === '' ? [] : [meanwhile]), ...consequences];
  const others = subjects.filter((one) => !about || !isSame(one, about));
  return (
    <article class={`card problem ${level === 'wrong' ? 'bad' : 'busy'}`}>
      {lead !== '' && <h3>{lead}</h3>}
      <p>
        <strong>{object}:</strong> <WithCommands text={what} />
      </p>
      {todo !== '' && (
        <p>
          <strong>To do:</strong> <WithCommands text={todo} remedies={remedies} />
        </p>
      )}
      {hidden.length > 0 && (
        <details>
          <summary>Consequences</summary>
          <ul>
            {hidden.map((text) => (
              <li>{text}</li>
            ))}
          </ul>
        </details>
      )}
      {runs.length + others.length > 0 && (
        <div class="buttons">
          <RunButtons buttons={runs} />
          <Few
            items={others.map((subject) => (
              <span class="muted">
                {subject.kind} <Link {...subject} />
              </span>
            ))}
          />
        </div>
      )}
    </article>
  );
}
