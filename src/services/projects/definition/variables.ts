/** The variables of Compose files: https://docs.docker.com/reference/compose-file/interpolation/ */
import { parseEnv } from 'node:util';

export type Variables = ReadonlyMap<string, string>;

/**
 * An escaped dollar sign, `$NAME`, or `${NAME}` with an operator and a text that may have one more variable.
 */
const VARIABLE = /\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(?:(:?[-+?])((?:[^{}]|\{[^{}]*\})*))?\})/g;

/**
 * Replaces the variables in a text.
 * @param onUnset gets the name of each variable that has neither a value nor a default
 */
export function interpolate(text: string, variables: Variables, onUnset: (name: string) => void): string {
  return text.replace(VARIABLE, (_match, bare?: string, braced?: string, operator = '', other = '') => {
    const name = bare ?? braced;
    if (name === undefined) return '$';
    const value = variables.get(name);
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
 * Adds the variables of env files. A later file overrides an earlier one.
 * @param outer these keep their values, as those of the shell do in Compose
 */
export function withEnvFiles(outer: Variables, texts: readonly string[]): Variables {
  const written = new Map(texts.flatMap((text) => [...parseEnvFile(text)]));
  const all = new Map(outer);
  // A value can name another variable of the file, and `parseEnv` does not keep their order.
  const resolve = (name: string, depth: number): string =>
    interpolate(written.get(name) ?? '', variablesIn(name, depth), () => undefined);
  const variablesIn = (name: string, depth: number): Variables => {
    const named = namesIn(written.get(name) ?? '');
    const inner = named.filter((other) => depth < MAX_DEPTH && written.has(other) && !outer.has(other));
    return new Map([...outer, ...[...new Set(inner)].map((one) => [one, resolve(one, depth + 1)] as const)]);
  };
  for (const name of written.keys()) if (!outer.has(name)) all.set(name, resolve(name, 0));
  return all;
}

/** Ends a cycle of variables. */
const MAX_DEPTH = 4;
