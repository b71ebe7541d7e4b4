/**
 * Calls a program on a unix socket with the protocol of Docker's plugins: POST, JSON in, JSON out. A faulty
 * program can cause nothing worse than an error: the size of an answer is limited, and the caller's signal
 * ends a call at any point.
 */
import { request } from 'node:http';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { callHttp } from './http-call.js';
import { parseJson } from './json.js';
import { quote } from './text.js';

interface PluginClientOptions {
  readonly socketPath: string;
  /** What the answer to `POST /Plugin.Activate` must list, e.g. `openebs.discovery`. */
  readonly implementing: string;
}

const MAX_ANSWER_BYTES = 64 * 1024;

/** Creates the client for a program that must implement the interface named in `implementing`. */
export function createPluginClient({ socketPath, implementing }: PluginClientOptions) {
  const post = async (ctx: Ctx, path: string, body: object): Promise<unknown> => {
    const sent = JSON.stringify(body);
    const headers = {
      'content-type': 'application/json',
      'content-length': Buffer.byteLength(sent),
      host: 'plugin',
    };
    const options = { socketPath, path, signal: ctx.signal, method: 'POST', agent: false, headers };
    try {
      const { status, text } = await callHttp(request, options, { body: sent, maxBytes: MAX_ANSWER_BYTES });
      return readAnswer(path, status, text);
    } catch (cause) {
      ctx.signal.throwIfAborted();
      throw new AppError('unavailable', describeFailure(cause), { cause });
    }
  };
  return {
    /**
     * Checks that the program implements the protocol, then returns its answer to this body. Has no deadline
     * besides `ctx.signal`.
     * @throws AppError `unavailable`. Its message calls the program `it`, so the caller must put the name in
     * front. If `ctx.signal` aborts: the reason of the signal.
     */
    async call(ctx: Ctx, path: string, body: object): Promise<unknown> {
      const activated = await post(ctx, '/Plugin.Activate', {});
      const { Implements: all } = (activated ?? {}) as { Implements?: unknown };
      if (Array.isArray(all) && all.includes(implementing)) return post(ctx, path, body);
      const answer = quote(JSON.stringify(activated));
      throw new AppError(
        'unavailable',
        `it does not implement ${implementing}: its answer to /Plugin.Activate is ${answer}`,
      );
    },
  };
}

function readAnswer(path: string, status: number, text: string): unknown {
  const answer = parseJson(text);
  const { Err: err } = (answer ?? {}) as { Err?: unknown };
  if (typeof err === 'string' && err !== '')
    throw new AppError('unavailable', `it refuses ${path}: ${quote(err, 300)}`);
  if (status !== 200)
    throw new AppError(
      'unavailable',
      `it answers ${path} with status ${String(status)}: ${quote(text, 300)}`,
    );
  if (answer === undefined)
    throw new AppError('unavailable', `it answers ${path} with invalid JSON: ${quote(text)}`);
  return answer;
}

function describeFailure(cause: unknown): string {
  if (cause instanceof AppError) return cause.message;
  const { code = '', message } = cause as NodeJS.ErrnoException;
  if (code === 'ENOENT')
    return 'its socket does not exist: start the program that creates it, or correct the path';
  if (code === 'ECONNREFUSED') return 'no program listens on its socket: start the program';
  return `it does not answer like a Docker plugin (${message})`;
}
