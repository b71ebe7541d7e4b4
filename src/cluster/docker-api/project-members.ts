/** Finds the containers of a Compose project. The label alone does not tell: images that Compose builds have it too. */
import type { EngineHost } from '../engines/engines.js';
import { type Ctx, withDeadline } from '../../context.js';
import { composeProjectOf, PROJECT_LABEL } from '../../docker/container-labels.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import {
  type HostAnswers,
  type EngineAnswer,
  type EngineClient,
  ANSWER_TIMEOUT_MS,
  withoutErrors,
} from './engine-client.js';

/** The hosts with containers of a project, and those that did not answer. */
export interface ProjectMembers extends Pick<HostAnswers, 'missing'> {
  readonly found: readonly { readonly host: EngineHost; readonly ids: readonly string[] }[];
}

/**
 * Asks all hosts for the containers of a Compose project. Stopped containers count too.
 * @param waitsIfBusy also wait for hosts that are busy
 */
export async function findMembers(
  ctx: Ctx,
  client: EngineClient,
  project: string,
  waitsIfBusy: boolean,
): Promise<ProjectMembers> {
  const filters = encodeURIComponent(JSON.stringify({ label: [`${PROJECT_LABEL}=${project}`] }));
  const path = `/containers/json?all=1&filters=${filters}`;
  const { found, missing } = withoutErrors(await client.askAll(ctx, { path, version: '' }, { waitsIfBusy }));
  const hosts = await Promise.all(
    found.map(async (answer) => ({ host: answer.host, ids: await membersIn(ctx, client, answer) })),
  );
  return { found: hosts.filter(({ ids }) => ids.length > 0), missing };
}

async function membersIn(ctx: Ctx, client: EngineClient, { host, text }: EngineAnswer): Promise<string[]> {
  const images = new Map<string, unknown>();
  const inspectImage = async (id: string) => {
    if (!images.has(id)) {
      const request = { path: `/images/${id}/json`, version: '' };
      // A host that stops answering now counts as one whose image is gone.
      const answer = await client.ask(withDeadline(ctx, ANSWER_TIMEOUT_MS), host, request).catch(() => null);
      images.set(id, answer?.status === 200 ? parseJson(answer.text) : null);
    }
    return images.get(id);
  };
  const listed = parseJson(text);
  const ids: string[] = [];
  for (const container of Array.isArray(listed) ? listed.map(asObject) : [])
    if ((await composeProjectOf(container, inspectImage)) !== '') ids.push(asText(container['Id']));
  return ids;
}
