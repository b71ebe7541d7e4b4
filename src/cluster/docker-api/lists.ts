/** Lists of the objects of all hosts, in the form of one engine's answer. */
import type { Ctx } from '../../context.js';
import { MISSING_HOSTS } from '../../docker/engine-api.js';
import type { HttpAnswer } from '../../lib/http-call.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { type ContainerListDeps, listContainers } from './container-list.js';
import type { HostAnswers } from './api-proxy.js';
import { answerWith, type Listed, listedIn, missingIn, displayNames, refusalIn } from './listed.js';
import { type ApiRequest, isDockerCommand } from './request.js';
import { listClusterVolumes, type VolumesDeps } from './volumes.js';

/** Answers a request for the containers, volumes or networks of all hosts, or for `docker info`. */
export async function answerList(
  ctx: Ctx,
  deps: ContainerListDeps & VolumesDeps,
  request: ApiRequest,
): Promise<HttpAnswer> {
  const { collection, query, version } = request;
  if (collection === 'containers') return listContainers(ctx, deps, request);
  if (collection === 'volumes') return listClusterVolumes(ctx, deps, request);
  const answers = await deps.proxy.askAll(ctx, { path: `/${collection}?${query.toString()}`, version });
  return (
    refusalIn(answers) ?? answerWith(collection === 'info' ? addUp(answers) : listNetworks(answers, request))
  );
}

function firstOfEach(all: readonly Listed[], field: string): Listed[] {
  return [...Map.groupBy(all, ({ object }) => object[field]).values()].flatMap((same) => same.slice(0, 1));
}

/** Networks that every engine has. */
const BUILT_IN = ['bridge', 'host', 'none'];

function listNetworks(answers: HostAnswers, request: ApiRequest): unknown {
  const all = listedIn(answers).filter(
    ({ host, object }) => host.peer === null || !BUILT_IN.includes(asText(object['Name'])),
  );
  // Several hosts have the same network of a Swarm.
  const different = firstOfEach(all, 'Id');
  // Compose looks for external networks by their names.
  if (!isDockerCommand(request)) return firstOfEach(different, 'Name').map(({ object }) => object);
  const shownName = displayNames(different, ({ Name }) => asText(Name));
  return different.map((one) => ({ ...one.object, Name: shownName(one) }));
}

const SUMS = ['Containers', 'ContainersRunning', 'ContainersPaused', 'ContainersStopped', 'NCPU', 'MemTotal'];

/**
 * Sums the container counts of all hosts. The other fields come from this host, because builds and images use
 * it.
 */
function addUp(answers: HostAnswers): unknown {
  const all = answers.found
    .filter(({ status }) => status === 200)
    .map(({ text }) => asObject(parseJson(text)));
  const own = asObject(all[0]);
  const sums = SUMS.map((name) => [name, all.reduce((sum, info) => sum + Number(info[name] ?? 0), 0)]);
  const missing = missingIn(answers).map(({ reason }) => reason);
  const Warnings = [
    ...(Array.isArray(own['Warnings']) ? (own['Warnings'] as unknown[]) : []),
    ...missing.map((reason) => `WARNING: openebs: ${reason}`),
  ];
  return { ...own, ...Object.fromEntries(sums), Warnings, [MISSING_HOSTS]: missing };
}
