/** Answers the requests that concern several hosts, and those whose container is not in the path. */
import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { httpStatusFor } from '../engines/docker-client.js';
import type { Ctx } from '../../context.js';
import { parseContainerSpec } from '../../docker/container-spec.js';
import { AppError } from '../../errors.js';
import { type HttpAnswer, readText } from '../../lib/http-call.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { createObject, type CreationDeps, renameContainer } from './creation.js';
import { sendEvents } from './events.js';
import { answerList } from './lists.js';
import { explainHost } from './placement.js';
import { prune } from './prune.js';
import type { ApiRequest, RequestKind } from './request.js';
import { answerVolume, type VolumesDeps } from './volumes.js';

export interface AnswerDeps extends CreationDeps, Pick<VolumesDeps, 'inventory' | 'nodes'> {}

interface Call {
  readonly request: ApiRequest;
  readonly body: string;
  readonly response: ServerResponse;
}

/** Writes the answer. It may throw until the answer has begun. */
export type Answerer = (ctx: Ctx, api: AnswerDeps, call: Call) => Promise<void>;

type Operation = (ctx: Ctx, api: AnswerDeps, request: ApiRequest, body: string) => Promise<HttpAnswer>;

/**
 * Images and files do not pass through this module, so only a huge container specification comes near this
 * limit.
 */
const MAX_BODY_BYTES = 32 * 2 ** 20;

const json = { 'content-type': 'application/json' };

const send =
  (operation: Operation): Answerer =>
  async (ctx, api, { request, body, response }) => {
    const answer = await operation(ctx, api, request, body);
    response.writeHead(answer.status, json).end(answer.text);
  };

/** The function that answers each kind of request. */
export const answerers: Readonly<Record<Exclude<RequestKind, 'object' | 'own'>, Answerer>> = {
  commit: send(commit),
  connect: send(connectNetwork),
  create: send(createObject),
  events: (ctx, api, { request, response }) => sendEvents(ctx, api, request, response),
  explain: send(explain),
  list: send(answerList),
  prune: send(prune),
  pull: (_ctx, { images }, { request, response }) => images.answerPull(request, response),
  rename: send(renameContainer),
  volume: send(answerVolume),
};

interface Exchange extends Pick<Call, 'request' | 'response'> {
  readonly incoming: IncomingMessage;
}

/** Runs the answerer of a request, and sends the client its result or its error. Never rejects. */
export async function answerRequest(
  ctx: Ctx,
  api: AnswerDeps,
  answerer: Answerer,
  { request, incoming, response }: Exchange,
): Promise<void> {
  const closed = new AbortController();
  response
    .on('error', () => undefined)
    .once('close', () => {
      closed.abort();
    });
  const limited = { ...ctx, signal: AbortSignal.any([ctx.signal, closed.signal]) };
  try {
    // Keep the connection open if the request is too long, so that the client gets the error.
    const sent = incoming.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>;
    const body = await readText(sent, 'the request', MAX_BODY_BYTES);
    await answerer(limited, api, { request, response, body });
  } catch (reason) {
    // A client that is still sending its request could miss the answer.
    if (!incoming.readableEnded) await once(incoming.resume(), 'end').catch(() => undefined);
    const error = AppError.from(reason);
    if (response.headersSent) response.destroy();
    else response.writeHead(httpStatusFor(error), json).end(JSON.stringify({ message: error.message }));
  }
}

async function explain(ctx: Ctx, api: CreationDeps, { query }: ApiRequest, body: string) {
  const { host, why } = await explainHost(ctx, api, query.get('name') ?? '', parseContainerSpec(body));
  return { status: 200, text: JSON.stringify({ host: host.name, why }) };
}

/**
 * Makes an image of a container. `docker images` shows those of this host, so the image has to be here too.
 */
async function commit(
  ctx: Ctx,
  { proxy, images, lookup }: CreationDeps,
  { query, version }: ApiRequest,
  body: string,
): Promise<HttpAnswer> {
  const reference = query.get('container') ?? '';
  const { host, name } = await lookup.find(ctx, { collection: 'containers', reference });
  const wanted = new URLSearchParams(query);
  wanted.set('container', name);
  const path = `/commit?${wanted.toString()}`;
  const answer = await proxy.ask(ctx, host, { method: 'POST', path, version, body });
  const [repo, tag] = [query.get('repo') ?? '', query.get('tag') ?? ''];
  const image = repo === '' ? asText(asObject(parseJson(answer.text))['Id']) : `${repo}:${tag || 'latest'}`;
  if (answer.status === 201 && host.peer !== null) await images.copy({ image, from: host, to: proxy.own() });
  return answer;
}

/** The network must be on the host of the container. Several hosts can have one with this name. */
async function connectNetwork(
  ctx: Ctx,
  { proxy, lookup }: CreationDeps,
  request: ApiRequest,
  body: string,
): Promise<HttpAnswer> {
  const spec = asObject(parseJson(body));
  const reference = asText(spec['Container']);
  const { host, name } = await lookup.find(ctx, { collection: 'containers', reference });
  const path = `/networks/${encodeURIComponent(request.name.replace(/@[^@]*$/, ''))}${request.action}`;
  const sent = name === reference ? body : JSON.stringify({ ...spec, Container: name });
  return proxy.ask(ctx, host, { method: 'POST', path, version: request.version, body: sent });
}
