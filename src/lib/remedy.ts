/** Advice whose commands are data, so that the dashboard can run them and a test can follow them. */
import { forShell } from './text.js';

/** A command that ends a problem. A command that only shows something, such as a log, is no remedy. */
export interface Remedy {
  /** The program and its arguments, unquoted: `['docker', 'openebs', 'backup', 'create', 'db']`. */
  readonly command: readonly string[];
  /** The words of `command` that the user must replace, such as `SIZE`. */
  readonly blanks?: readonly string[];
  /** The name of the host on which it must run. Missing: the host that reports the problem. */
  readonly host?: string;
}

/** What the user should do. */
export interface Advice {
  /** For people. It quotes each of the remedies. May be empty for a note. */
  readonly todo: string;
  /** In the order of `todo`. Each one alone ends the problem, under the condition that `todo` names. */
  readonly remedies: readonly Remedy[];
}

export type AdvicePart = string | Remedy | Advice;

const BLANK = /^[A-Z]+$/;
/** No argument can contain it. */
const VALUE = '\0';

/**
 * A tag for a command line: command`docker openebs volume resize ${name} SIZE`. A value never splits a word,
 * and a list gives several words. Words of the template in capitals are blanks.
 */
export function command(texts: TemplateStringsArray, ...values: (string | readonly string[])[]): Remedy {
  const patterns = texts.join(VALUE).split(' ');
  const words = patterns.flatMap((pattern) =>
    pattern === VALUE ? (values.shift() ?? []) : pattern.replaceAll(VALUE, () => String(values.shift())),
  );
  const blanks = patterns.filter((pattern) => BLANK.test(pattern));
  return { command: words, ...(blanks.length > 0 && { blanks }) };
}

/** Returns the remedy for another host. The advice must name that host. */
export function onHost(host: string, remedy: Remedy): Remedy {
  return { host, ...remedy };
}

/** Returns the command as a user types it into a shell. */
export function commandLineOf({ command: words }: Remedy): string {
  return words.map((word) => (/^[\w./=:@,-]+$/.test(word) ? word : forShell(word))).join(' ');
}

/** A tag for a text that quotes remedies: advice`delete files, or run "${resize}"`. */
export function advice(texts: TemplateStringsArray, ...parts: AdvicePart[]): Advice {
  return joinAdvice(
    texts.flatMap((text, index) => [text, parts[index] ?? '']),
    '',
  );
}

/** Skips empty parts. */
export function joinAdvice(parts: readonly AdvicePart[], separator = '. '): Advice {
  const all = parts.map(adviceOf).filter(({ todo }) => todo !== '');
  return { todo: all.map(({ todo }) => todo).join(separator), remedies: all.flatMap((one) => one.remedies) };
}

export function adviceOf(part: AdvicePart): Advice {
  if (typeof part === 'string') return { todo: part, remedies: [] };
  if ('command' in part) return { todo: commandLineOf(part), remedies: [part] };
  return { todo: part.todo, remedies: part.remedies };
}
