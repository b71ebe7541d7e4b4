/** The parameter `filters` of a request for a list. */
import { asObject, parseJson } from '../../lib/json.js';

/** Name of a filter -> its values. */
export type RequestFilters = Readonly<Partial<Record<string, readonly string[]>>>;

/** Reads the filters of a request, each with its values. Empty if the parameter is missing or invalid. */
export function filtersIn(query: URLSearchParams): RequestFilters {
  const given = Object.entries(asObject(parseJson(query.get('filters') ?? '')));
  // Older clients send lists, newer ones objects.
  const valuesOf = (one: unknown) => (Array.isArray(one) ? one.map(String) : Object.keys(asObject(one)));
  return Object.fromEntries(given.map(([name, values]) => [name, valuesOf(values)]));
}

/** A copy of the query in which these filters have other values. A filter without values is removed. */
export function withFilters(query: URLSearchParams, changes: RequestFilters): URLSearchParams {
  const changed = new URLSearchParams(query);
  const before = filtersIn(query);
  const after = Object.entries({ ...before, ...changes }).filter(([, values = []]) => values.length > 0);
  // An invalid parameter stays, so that the engine reports it.
  if (after.length > 0 || Object.keys(before).length > 0)
    changed.set('filters', JSON.stringify(Object.fromEntries(after)));
  return changed;
}

/** Lists and events show the host of a container in this label. No engine knows it. */
export const HOST_LABEL = 'openebs.host';

/** The filters `label` and `label!` for the engine of one host. Null if they exclude that host. */
export function labelFiltersFor(host: string, filters: RequestFilters): RequestFilters | null {
  const { label: wanted = [], 'label!': unwanted = [] } = filters;
  const isForEngine = (text: string) => text.split('=')[0] !== HOST_LABEL;
  const isMet = (text: string) => [HOST_LABEL, `${HOST_LABEL}=${host}`].includes(text);
  if (unwanted.some(isMet) || !wanted.every((text) => isForEngine(text) || isMet(text))) return null;
  return { label: wanted.filter(isForEngine), 'label!': unwanted.filter(isForEngine) };
}
