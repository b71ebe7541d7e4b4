/** The variables of Compose files: https://docs.docker.com/reference/compose-file/interpolation/ */
import { AppError } from '../../../errors.js';

export type Variables = ReadonlyMap<string, string>;

/** Linux starts no program with a longer variable. */
const MAX_VALUE_CHARS = 2 ** 17;
const MAX_NESTING = 32;

/** An escaped dollar sign, `$NAME`, `${NAME}`, or `${NAME` with an operator, after which a text follows. */
const VARIABLE = /\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(?:\}|(:?[-+?])))/g;

/**
 * Replaces the variables in a text.
 * @param onUnset gets the name of each variable that has neither a value nor a default
 * @throws `invalid_argument` if the values of its variables are too long together, or are nested too deeply
 */
export function interpolate(
  text: string,
  variables: Pick<Variables, 'get'>,
  onUnset: (name: string) => void,
): string {
  let insertedChars = 0;
  const valueOf = (name: string, operator: string, alternative: () => string): string => {
    const value = variables.get(name);
    insertedChars += value?.length ?? 0;
    if (insertedChars > MAX_VALUE_CHARS)
      throw new AppError(
        'invalid_argument',
        'the variables in one of its values expand to more than 128 KiB',
      );
    const isSet = value !== undefined && (value !== '' || !operator.startsWith(':'));
    if (operator.endsWith('+')) return isSet ? alternative() : '';
    if (operator.endsWith('-')) return isSet ? value : alternative();
    if (value === undefined) onUnset(name);
    return value ?? '';
  };
  const fill = (part: string, depth: number): string => {
    if (depth > MAX_NESTING) throw new AppError('invalid_argument', 'its variables are nested too deeply');
    let [filled, done] = ['', 0];
    for (const { 0: whole, 1: bare, 2: braced, 3: operator = '', index } of part.matchAll(VARIABLE)) {
      if (index < done) continue;
      const start = index + whole.length;
      const end = operator === '' ? start : endOfBraces(part, start);
      if (end === null) break;
      const name = bare ?? braced;
      filled += part.slice(done, index);
      filled +=
        name === undefined ? '$' : valueOf(name, operator, () => fill(part.slice(start, end - 1), depth + 1));
      done = end;
    }
    return filled + part.slice(done);
  };
  return fill(text, 0);
}

/** Returns the position after the brace that closes one before `start`; null if there is none. */
function endOfBraces(text: string, start: number): number | null {
  for (let [at, open] = [start, 1]; at < text.length; at += 1) {
    if (text[at] === '{') open += 1;
    if (text[at] === '}') open -= 1;
    if (open === 0) return at + 1;
  }
  return null;
}

/** Returns the names of all variables in a text, also of those in a default. */
export function namesIn(text: string): string[] {
  return Array.from(text.replaceAll('$$', '').matchAll(/\$\{?([A-Za-z_]\w*)/g), ([, name = '']) => name);
}

/** A name with `=` or `:`, and then a value in single or double quotes, or up to the end of the line. */
const ASSIGNMENT =
  /^[ \t]*(?:export[ \t]+)?([\w.[\]-]+)[ \t]*[=:][ \t]*(?:'((?:[^'\\]|\\[^])*)'|"((?:[^"\\]|\\[^])*)"|(.*))/gm;
const ESCAPES: Readonly<Record<string, string>> = {
  n: '\n',
  r: '\r',
  t: '\t',
  '"': '"',
  '\\': '\\',
  $: '$$',
};

/**
 * Returns the names of an env file with the texts for `interpolate`, in their order. Node's own parser has
 * other rules for comments, quotes and names that come twice.
 */
function assignmentsOf(text: string): [name: string, written: string][] {
  return Array.from(
    text.replace(/^\uFEFF/, '').matchAll(ASSIGNMENT),
    ([, name = '', single, double, bare = '']) => {
      if (single !== undefined) return [name, single.replaceAll("\\'", "'").replaceAll('$', () => '$$')];
      if (double !== undefined)
        return [name, double.replaceAll(/\\(.)/g, (whole, char: string) => ESCAPES[char] ?? whole)];
      return [name, (bare.split(' #', 1)[0] ?? '').trimEnd()];
    },
  );
}

/** Reads an env file, and leaves the variables in its values as they are. */
export function parseEnvFile(text: string): Variables {
  return new Map(assignmentsOf(text));
}

/**
 * Returns the variables that an env file sets. A value can use those of the lines above it.
 * @param outer these keep their values, as those of the shell do in Compose
 * @param earlier those of the earlier env files, which this one can use and override
 * @throws as `interpolate`
 */
export function variablesOfEnvFile(text: string, outer: Variables, earlier: Variables): Variables {
  const own = new Map<string, string>();
  const get = (name: string) => outer.get(name) ?? own.get(name) ?? earlier.get(name);
  for (const [name, written] of assignmentsOf(text))
    if (!outer.has(name))
      own.set(
        name,
        interpolate(written, { get }, () => undefined),
      );
  return own;
}
