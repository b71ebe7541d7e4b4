/**
 * Quotes untrusted text for an error message: escapes control and invisible characters, and shortens long
 * text.
 */
export function quote(text: string, maxLength = 60): string {
  const characters = Array.from(text);
  const shown = characters.slice(0, maxLength).join('');
  const rest = characters.length > maxLength ? `... (${String(characters.length)} characters)` : '';
  return `"${plain(shown.replaceAll(/["\\]/g, (character) => `\\${character}`))}"${rest}`;
}

/** Escapes control and invisible characters, because a terminal executes some of them. */
export function plain(text: string): string {
  return text.replaceAll(
    /[\p{C}\p{Zl}\p{Zp}]/gu,
    (character) => `\\u{${(character.codePointAt(0) ?? 0).toString(16)}}`,
  );
}

/**
 * One line, or a list of lines. Only a list gives line breaks: one within a text is escaped, because it may
 * come from an image, a label, a file name or another host.
 */
export type Lines = string | readonly string[];

/** Escapes each line with `plain`, and joins them. */
export function joinLines(lines: Lines): string {
  return [lines].flat().map(plain).join('\n');
}

/** Reverses `joinLines`. Use it only for a text whose foreign parts are escaped already. */
export function splitLines(text: string): string[] {
  return text.split('\n');
}

/**
 * Like `joinLines`, for the message of an error.
 * @param quoted the result of an earlier call, which keeps its lines if the message contains it
 */
export function messageOf(lines: Lines, quoted = ''): string {
  const quotesLines = typeof lines === 'string' && quoted.includes('\n');
  return quotesLines ? lines.split(quoted).map(plain).join(quoted) : joinLines(lines);
}

/** Quotes a word of a command that users paste into a shell, if it needs that. */
export function forShell(word: string): string {
  return /^[\w./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

/** Joins the first names and adds the number of the others: `a, b and 3 more`. */
export function few(names: readonly string[], most = 5): string {
  const rest = names.length - most;
  return rest > 0 ? `${names.slice(0, most).join(', ')} and ${String(rest)} more` : names.join(', ');
}

/** Splits `NAME=VALUE` at the first equals sign. Without one, the value is empty. */
export function splitPair(text: string): [name: string, value: string] {
  const equals = text.indexOf('=');
  return equals < 0 ? [text, ''] : [text.slice(0, equals), text.slice(equals + 1)];
}

function distance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, column) => column);
  for (let line = 1; line <= a.length; line += 1) {
    const next = [line];
    for (let column = 1; column <= b.length; column += 1) {
      const replace = (row[column - 1] ?? 0) + (a[line - 1] === b[column - 1] ? 0 : 1);
      next.push(Math.min(replace, (row[column] ?? 0) + 1, (next[column - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row[b.length] ?? 0;
}

/**
 * The candidate that the user most likely meant: at most two typing errors, one in words of up to 3 letters.
 * Undefined if none is close.
 */
export function nearest(text: string, candidates: readonly string[]): string | undefined {
  if (text.length > 40) return undefined;
  const word = text.toLowerCase();
  const ranked = candidates
    .map((candidate) => ({ candidate, typos: distance(word, candidate.toLowerCase()) }))
    .filter(({ candidate, typos }) => typos <= (candidate.length > 3 ? 2 : 1))
    .sort((a, b) => a.typos - b.typos);
  return ranked[0]?.candidate;
}

/** Formats a number with its noun: `1 volume`, `2 volumes`. */
export function count(number: number, thing: string, things = `${thing}s`): string {
  return `${String(number)} ${number === 1 ? thing : things}`;
}

/** Leaves out each text that an earlier one contains, so that the user reads nothing twice. */
export function withoutRepeats(texts: readonly string[]): string[] {
  return texts.filter((text, index) => !texts.slice(0, index).some((earlier) => earlier.includes(text)));
}

/** Indents each line but the first, for an item of a list. */
export function indentRest(text: string): string {
  return text.replaceAll('\n', '\n  ');
}
