/** The variables of Compose files: https://docs.docker.com/reference/compose-file/interpolation/ */
import { parseEnv } from 'node:util';
import { AppError } from '../../../errors.js';

export type Variables = ReadonlyMap<string, string>;

/** Linux starts no program with a longer variable. */
const MAX_VALUE_CHARS = 2 ** 17;

/**
 * An escaped dollar sign, `$NAME`, or `${NAME}` with an operator and a text that may have one more variable.
 */
const VARIABLE = /\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(?:(:?[-+?])((?:[^{}]|\{[^{}]*\})*))?\})/g;

/**
 * Replaces the variables in a text.
 * @param onUnset gets the name of each variable that has neither a value nor a default
 * @throws `invalid_argument` if the values of its variables are too long together
 */
export function interpolate(
  text: string,
  variables: Pick<Variables, 'get'>,
  onUnset: (name: string) => void,
): string {
  let insertedChars = 0;
  return text.replace(VARIABLE, (_match, bare?: string, braced?: string, operator = '', other = '') => {
    const name = bare ?? braced;
    if (name === undefined) return '$';
    const value = variables.get(name);
    insertedChars += value?.length ?? 0;
    if (insertedChars > MAX_VALUE_CHARS)
      throw new AppError(
        'invalid_argument',
        'the variables in one of its values expand to more than 128 KiB',
      );
    const isSet = value !== undefined && (value !== '' || !String(operator).startsWith(':'));
    const alternative = () => interpolate(String(other), variables, onUnset);
    if (String(operator).endsWith('+')) return isSet ? alternative() : '';
    if (String(operator).endsWith('-')) return isSet ? value : alternative();
    if (value === undefined) onUnset(name);
    return value ?? '';
  });
}

/** Returns the names of all variables in a text, also of those in a default. */
export function namesIn(text: string): string[] {
  return Array.from(text.replaceAll('$$', '').matchAll(/\$\{?([A-Za-z_]\w*)/g), ([, name = '']) => name);
}

/**
 * Reads an env file. Unlike Node, Compose also accepts `NAME: value` and a byte order mark, and does not take
 * the next line for a blank value.
 */
export function parseEnvFile(text: string): Variables {
  const usual = text
    .replace(/^\uFEFF/, '')
    .replaceAll(/^(\w+):[ \t]/gm, '$1=')
    .replaceAll(/=[ \t]+$/gm, '=');
  return new Map(Object.entries(parseEnv(usual)).map(([name, value = '']) => [name, value]));
}

/**
 * Returns the variables that an env file sets. It resolves each one once.
 * @param outer these keep their values, as those of the shell do in Compose
 * @param earlier those of the earlier env files, which this one can use and override
 * @throws as `interpolate`
 */
export function variablesOfEnvFile(text: string, outer: Variables, earlier: Variables): Variables {
  const written = parseEnvFile(text);
  const resolved = new Map<string, string>();
  /** A variable that names itself, also through others, gets its earlier value. */
  const inProgress = new Set<string>();
  // A value can name another variable of the file, and `parseEnv` does not keep their order.
  const get = (name: string): string | undefined => {
    const known = outer.get(name) ?? resolved.get(name);
    if (known !== undefined) return known;
    const value = written.get(name);
    if (value === undefined || inProgress.has(name)) return earlier.get(name);
    inProgress.add(name);
    const filled = interpolate(value, { get }, () => undefined);
    resolved.set(name, filled);
    return filled;
  };
  for (const name of written.keys()) get(name);
  return resolved;
}
