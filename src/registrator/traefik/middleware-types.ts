/** The types of middlewares, for comparing those with one name. */
import { asObject, type JsonObject } from '../../lib/json.js';

const PROTECTING = ['basicAuth', 'digestAuth', 'forwardAuth', 'ipAllowList'];

/**
 * Returns the type of a middleware, such as `forwardAuth` or `plugin.NAME`. Undefined unless the labels give
 * it exactly one type.
 */
export function typeOf(middleware: JsonObject): string | undefined {
  const [type, ...others] = Object.keys(middleware);
  if (others.length > 0) return undefined;
  if (type === 'plugin') return `plugin.${Object.keys(asObject(middleware[type])).toSorted().join()}`;
  return type === 'ipWhiteList' ? 'ipAllowList' : type;
}

/** True for a type of middleware that may control access. */
export function mayProtect(type: string): boolean {
  return PROTECTING.includes(type) || type.startsWith('plugin.');
}
