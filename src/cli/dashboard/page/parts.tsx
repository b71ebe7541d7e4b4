/** Small elements that several views use. */
import { type ComponentChildren, createContext, type VNode } from 'preact';
import { useContext, useRef, useState } from 'preact/hooks';
import { commandLineOf, type Remedy } from '../../../lib/remedy.js';
import { size, span } from '../../output/table.js';
import { AGE, type Cell, type Overview, type ShownCommand, type Subject, type Tone } from '../messages.js';

/** The properties of a view that needs only the overview. */
export interface OverviewProps {
  readonly overview: Overview;
}

/** The time of the host, in milliseconds since 1970. */
export const Now = createContext(0);

export function Badge({ tone, children }: { tone: Tone | 'absent'; children: ComponentChildren }): VNode {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Section({ title, children }: { title: string; children: ComponentChildren }): VNode {
  return (
    <section aria-label={title}>
      <h2>{title}</h2>
      {children}
    </section>
  );
}

export function Problem({ text = '' }: { text: string | undefined }): VNode | null {
  return text === '' ? null : (
    <p class="notice bad" role="alert">
      <WithCommands text={text} />
    </p>
  );
}

/** Sets the quoted commands of a text, and its remedies, as code. Each gets `sudo`, because most need it. */
export function WithCommands({ text, remedies = [] }: { text: string; remedies?: readonly Remedy[] }): VNode {
  // One remedy can be the beginning of another one.
  const lines = remedies.map(commandLineOf).toSorted((one, other) => other.length - one.length);
  const patterns = [
    '(?<="|"sudo )docker [^"]+(?=")',
    ...lines.map((line) => line.replaceAll(/[^\w ]/g, '\\$&')),
  ];
  const parts = text.split(new RegExp(`"?(?:sudo )?(${patterns.join('|')})"?`));
  return (
    <>{parts.map((part, index) => (index % 2 === 0 ? part : <code>{unbroken(`sudo ${part}`)}</code>))}</>
  );
}

/** Lets a command wrap between its words. A browser would also break it at each hyphen. */
function unbroken(command: string): ComponentChildren {
  return command.split(/(\S*-\S*)/).map((part, index) => (index % 2 === 0 ? part : <span>{part}</span>));
}

/** Shows how long ago a time was. */
export function Age({ time }: { time: string | undefined }): VNode {
  const nowMs = useContext(Now);
  if (time === undefined) return <span class="muted">none</span>;
  return (
    <time dateTime={time} title={time}>
      {span(Math.max(0, nowMs - Date.parse(time)) / 1000)} ago
    </time>
  );
}

/** Shows a text, with the distance of the time from now in place of `AGE`. */
export function WithAge({ text, time }: Pick<Cell, 'text' | 'time'>): VNode {
  const nowMs = useContext(Now);
  const [before, after] = text.split(AGE);
  if (after === undefined || time === undefined) return <>{text}</>;
  return (
    <>
      {before}
      <time dateTime={time} title={time}>
        {span(Math.abs(nowMs - Date.parse(time)) / 1000)}
      </time>
      {after}
    </>
  );
}

export function CellText({ cell }: { cell: Cell | undefined }): VNode | null {
  if (!cell || cell.text === '') return null;
  const { detail, subject, text, time, tone = '' } = cell;
  return (
    <span class={`cell ${tone}`}>
      <span>{subject ? <Link {...subject} /> : <WithAge text={text} time={time} />}</span>
      {detail !== undefined && (
        <small>
          <WithAge text={detail} time={time} />
        </small>
      )}
    </span>
  );
}

/** Shows values below their titles. */
export function Facts({ facts }: { facts: Readonly<Record<string, ComponentChildren>> }): VNode {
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

/** Shows how full something is. */
export function UsageBar({
  usedBytes,
  sizeBytes,
  share,
}: {
  usedBytes: number;
  sizeBytes: number;
  share: number;
}): VNode {
  const tone = share >= 0.95 ? 'bad' : share >= 0.85 ? 'warn' : 'busy';
  return (
    <span class="fullness">
      <span>
        {size(usedBytes)} <span class="muted">of {size(sizeBytes)}</span>
      </span>
      <span class={`bar ${tone}`} aria-hidden="true">
        <span style={{ width: `${String(100 * share)}%` }} />
      </span>
    </span>
  );
}

/** Links to the view of something. main.tsx reads these addresses. */
export function Link({ host, kind, name }: Subject): VNode {
  const parts = [`${kind}s`, name, ...(host === undefined ? [] : [host])];
  return <a href={`#/${parts.map(encodeURIComponent).join('/')}`}>{name}</a>;
}

/** Shows the first items, and a button for the others. */
export function Few({ items, most = 6 }: { items: readonly VNode[]; most?: number }): VNode {
  const [isOpen, setOpen] = useState(false);
  const toggle = () => {
    setOpen(!isOpen);
  };
  return (
    <>
      {isOpen ? items : items.slice(0, most)}
      {items.length > most && (
        <button type="button" class="link" aria-expanded={isOpen} onClick={toggle}>
          {isOpen ? 'show fewer' : `and ${String(items.length - most)} more`}
        </button>
      )}
    </>
  );
}

export function Links({ subjects }: { subjects: readonly Subject[] }): VNode {
  return (
    <span class="names">
      <Few
        items={subjects.map((subject) => (
          <Link key={JSON.stringify(subject)} {...subject} />
        ))}
      />
    </span>
  );
}

/** Shows commands of `docker`, with a button that copies them. */
export function Command({ lines }: { lines: readonly (readonly string[])[] }): VNode {
  const [label, setLabel] = useState('Copy');
  const code = useRef<HTMLElement>(null);
  // A failed command must end the sequence, also if the user pastes all lines at once.
  const text = lines.map((words) => `sudo docker ${words.map(forShell).join(' ')}`).join(' &&\n');
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setLabel('Copied');
    } catch {
      // A page without HTTPS has no clipboard.
      if (code.current) getSelection()?.selectAllChildren(code.current);
      setLabel('Press Ctrl-C');
    }
  };
  const reset = () => {
    setLabel('Copy');
  };
  return (
    <span class="command">
      <code ref={code}>{unbroken(text)}</code>
      <button type="button" class="link" onClick={() => void copy()} onBlur={reset}>
        {label}
      </button>
    </span>
  );
}

export function Commands({ commands }: { commands: readonly ShownCommand[] }): VNode | null {
  if (commands.length === 0) return null;
  return (
    <Section title="Commands">
      <dl class="card commands">
        {commands.map(({ purpose, words }) => (
          <>
            <dt>{purpose}</dt>
            <dd>
              <Command lines={[['openebs', ...words]]} />
            </dd>
          </>
        ))}
      </dl>
    </Section>
  );
}

/**
 * Quotes a word for a shell. A name can come from the label of an image, and root pastes the command, so this
 * replaces each character that could break out of the quotes.
 */
function forShell(word: string): string {
  return /^[\w@=:,./-]+$/.test(word) ? word : `'${word.replaceAll(/['\\\p{C}]/gu, '?')}'`;
}
