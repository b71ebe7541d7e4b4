/**
 * What the lists of all hosts have in common. An object whose name exists on several hosts is shown as
 * `web@node-2`: with a slash instead, `docker ps` would show no name.
 */
import type { EngineHost } from '../engines/engines.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asObject, type JsonObject, parseJson } from '../../lib/json.js';
import type { HostAnswers } from './api-proxy.js';

/** An object in the list of a host. */
export interface Listed {
  readonly host: EngineHost;
  readonly object: JsonObject;
}

/**
 * Joins the lists that the hosts have answered, each object with its host.
 * @param field the field of the answer that contains the list; null: the answer is the list
 */
export function listedIn({ found }: Pick<HostAnswers, 'found'>, field: string | null = null): Listed[] {
  return found.flatMap(({ host, text }) => {
    const body = parseJson(text);
    const list = field === null ? body : asObject(body)[field];
    return (Array.isArray(list) ? list : []).map((object) => ({ host, object: asObject(object) }));
  });
}

/** The answer for the client if no engine has a list, for example because a filter is wrong. */
export function refusalIn({ found }: HostAnswers): HttpAnswer | undefined {
  return found.some(({ status }) => status === 200) ? undefined : found[0];
}

/** The hosts whose objects are missing from the list, because they did not answer or returned an error. */
export function missingIn({ found, missing }: HostAnswers): HostAnswers['missing'] {
  const failed = found.filter(({ status }) => status !== 200);
  return [
    ...missing,
    ...failed.map(({ host, text }) => ({ host, reason: `host ${host.name}: ${text.trim()}` })),
  ];
}

/** Returns the name to show for each object. */
export function displayNames(all: readonly Listed[], nameOf: (object: JsonObject) => string) {
  const byName = Map.groupBy(all, ({ object }) => nameOf(object));
  return ({ host, object }: Listed): string => {
    const name = nameOf(object);
    return (byName.get(name)?.length ?? 0) > 1 ? `${name}@${host.name}` : name;
  };
}

/** A successful answer in the form of an engine's. */
export function answerWith(body: unknown): HttpAnswer {
  return { status: 200, text: `${JSON.stringify(body)}\n` };
}
