/**
 * `prune` of containers, networks and volumes, on all available hosts: the lists show these objects of all
 * hosts too.
 */
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { isOlder } from '../../docker/engine-api.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asObject, asText, type JsonObject, parseJson } from '../../lib/json.js';
import type { ApiProxy } from './api-proxy.js';
import { filtersIn, labelFiltersFor, withFilters } from './filters.js';
import type { FormerContainers } from './former-containers.js';
import { answerWith } from './listed.js';
import type { ApiRequest } from './request.js';

/** From this version of the API on, `volume prune` keeps named volumes, unless it has the filter `all`. */
const KEEPS_NAMED = '1.42';

interface PruneDeps {
  readonly proxy: ApiProxy;
  readonly formers: FormerContainers;
}

/**
 * Prunes on all hosts, and adds up their reports.
 * @throws `unavailable` if a host fails; the others have pruned then
 */
export async function prune(
  ctx: Ctx,
  { proxy, formers }: PruneDeps,
  request: ApiRequest,
): Promise<HttpAnswer> {
  const { collection, version } = request;
  const ask = async (host: EngineHost) => {
    const query = await queryFor(ctx, proxy, host, request);
    if (query === null) return answerWith({});
    if (collection === 'containers') await formers.noteStopped(ctx, host);
    return proxy.ask(ctx, host, {
      method: 'POST',
      path: `/${collection}/prune?${query.toString()}`,
      version,
    });
  };
  const [own, ...others] = proxy.hosts();
  // This host comes first and alone, so that it rejects a wrong filter before another host deletes anything.
  const first = await ask(own);
  if (first.status !== 200) return first;
  const failures: string[] = [];
  const reports = others
    .filter((host) => !proxy.isUnavailable(host))
    .map(async (host) => {
      try {
        const answer = await ask(host);
        const report = asObject(parseJson(answer.text));
        if (answer.status !== 200) throw new AppError('unavailable', asText(report['message']));
        return report;
      } catch (reason) {
        failures.push(
          `cannot prune the ${collection} of host ${host.name}: ${AppError.from(reason).message}`,
        );
        return {};
      }
    });
  const all = (await Promise.all(reports)).reduce(addUp, asObject(parseJson(first.text)));
  if (failures.length === 0) return answerWith(all);
  throw new AppError('unavailable', `${failures.join('; ')}. The other hosts are pruned`);
}

/**
 * Returns the query for one host. Null if a filter excludes the host, or if its engine would delete more than
 * the client asks for.
 */
async function queryFor(
  ctx: Ctx,
  proxy: ApiProxy,
  host: EngineHost,
  { collection, query: given, version }: ApiRequest,
): Promise<URLSearchParams | null> {
  const labels = labelFiltersFor(host.name, filtersIn(given));
  if (labels === null) return null;
  const query = withFilters(given, labels);
  if (collection !== 'volumes' || isOlder(version, KEEPS_NAMED)) return query;
  if (!isOlder(await proxy.versionFor(ctx, host, version || KEEPS_NAMED), KEEPS_NAMED)) return query;
  const isAll = ['true', '1'].includes(filtersIn(query)['all']?.join() ?? '');
  return isAll ? withFilters(query, { all: [] }) : null;
}

/** A report has a list of what was deleted, which is null if it is empty, and a number of bytes. */
function addUp(sum: JsonObject, report: JsonObject): JsonObject {
  const added = Object.entries(report).map(([field, value]): [string, unknown] => {
    if (typeof value === 'number') return [field, Number(sum[field] ?? 0) + value];
    return [field, value === null ? (sum[field] ?? null) : [sum[field] ?? [], value].flat()];
  });
  return { ...sum, ...Object.fromEntries(added) };
}
