/** Runs shell commands in the containers of users, as `docker exec` does. */
import { isDeepStrictEqual } from 'node:util';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { asList, asObject, asText, type JsonObject } from '../lib/json.js';
import { sleep } from '../lib/sleep.js';
import { call, openEngine, orAbsent, request } from './engine-call.js';

/** A command for `/bin/sh` in a running container. */
export interface ShellCommand {
  /** The ID of the container. */
  readonly container: string;
  readonly text: string;
  /** Empty: the user of the container. */
  readonly user: string;
}

/**
 * Runs a command to its end, and returns its exit code; null if its container has ended first. It drops the output, which can have
 * secrets. The engine cannot stop a command. So this first waits for an equal one, which an interrupted caller may have left.
 */
export type RunInContainer = (ctx: Ctx, command: ShellCommand) => Promise<number | null>;

const POLL = { minMs: 20, maxMs: 1000 };

/** Creates the function for the engine at this socket. */
export function createRunInContainer(socketPath: string): RunInContainer {
  const docker = openEngine(socketPath);
  return async (ctx, { container, text, user }) => {
    const args = ['-c', text];
    const { ExecIDs } = await inspect(ctx, docker, `/containers/${container}/json`);
    for (const id of asList(ExecIDs).map(asText)) {
      const { ProcessConfig, Running } = await inspect(ctx, docker, `/exec/${id}/json`);
      if (Running === true && isDeepStrictEqual(asObject(ProcessConfig)['arguments'], args))
        await awaitEnd(ctx, docker, id);
    }
    const id = await call(ctx, 'run a command in a container', async (signal) => {
      const post = (path: string, options: object) =>
        request(docker, path, signal, { method: 'POST', options });
      const created = await post(`/containers/${container}/exec`, { Cmd: ['/bin/sh', ...args], User: user });
      const exec = asText(asObject(created)['Id']);
      await post(`/exec/${exec}/start`, { Detach: true });
      return exec;
    });
    return awaitEnd(ctx, docker, id);
  };
}

async function awaitEnd(ctx: Ctx, docker: Docker, id: string): Promise<number | null> {
  for (let pauseMs = POLL.minMs; ; pauseMs = Math.min(2 * pauseMs, POLL.maxMs)) {
    const { ExitCode, ID, Running } = await inspect(ctx, docker, `/exec/${id}/json`);
    if (ID === undefined) return null;
    if (Running !== true && typeof ExitCode === 'number') return ExitCode;
    await sleep(pauseMs, ctx.signal);
  }
}

/** Returns an empty object if the engine does not know the path. */
function inspect(ctx: Ctx, docker: Docker, path: string): Promise<JsonObject> {
  return call(ctx, 'follow a command in a container', async (signal) =>
    asObject(await orAbsent(() => request(docker, path, signal), null)),
  );
}
