/** Small elements that several views use. */
import { type ComponentChildren, createContext, type VNode } from 'preact';
import { useContext, useState } from 'preact/hooks';
import { size, span } from '../../output/table.js';
import type { Overview, Tone } from '../messages.js';

/** The properties of a view that needs only the overview. */
export interface OverviewProps {
  readonly overview: Overview;
}

/** The time of the host, in milliseconds since 1970. */
export const Now = createContext(0);

export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }): VNode {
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
      {text}
    </p>
  );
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

export function VolumeLink({ name }: { name: string }): VNode {
  return <a href={`#/volumes/${encodeURIComponent(name)}`}>{name}</a>;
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
        <button class="link" aria-expanded={isOpen} onClick={toggle}>
          {isOpen ? 'show fewer' : `and ${String(items.length - most)} more`}
        </button>
      )}
    </>
  );
}

export function VolumeLinks({ names }: { names: readonly string[] }): VNode {
  return (
    <span class="names">
      <Few
        items={names.map((name) => (
          <VolumeLink key={name} name={name} />
        ))}
      />
    </span>
  );
}

/** Shows a command of `docker openebs`, with a button that copies it. */
export function Command({ words }: { words: readonly string[] }): VNode {
  const [label, setLabel] = useState('Copy');
  const line = `sudo docker openebs ${words.map(forShell).join(' ')}`;
  const copy = () =>
    void navigator.clipboard
      .writeText(line)
      .then(
        () => 'Copied',
        () => 'Not allowed',
      )
      .then(setLabel);
  const reset = () => {
    setLabel('Copy');
  };
  return (
    <span class="command">
      <code>{line}</code>
      <button class="link" onClick={copy} onBlur={reset}>
        {label}
      </button>
    </span>
  );
}

/**
 * Quotes a word for a shell. A name can come from the label of an image, and root pastes the command, so this
 * replaces each character that could break out of the quotes.
 */
function forShell(word: string): string {
  return /^[\w@=:,./-]+$/.test(word) ? word : `'${word.replaceAll(/['\\\p{C}]/gu, '?')}'`;
}
