/** Runs shell commands in the containers of users, as `docker exec` does. */
import { isDeepStrictEqual } from 'node:util';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { backoffMs } from '../lib/retry.js';
import { sleep } from '../lib/sleep.js';
import { call, orAbsent, request } from './engine-call.js';
import { containerShape, createdShape, execShape } from './shapes.js';

/** A command for `/bin/sh` in a running container. */
export interface ShellCommand {
  /** The ID of the container. */
  readonly container: string;
  readonly text: string;
  /** Empty: the user of the container. */
  readonly user: string;
}

const POLL = { minMs: 20, maxMs: 1000 };

/** Implements `DockerClient.runInContainer`. */
export async function execInContainer(
  ctx: Ctx,
  docker: Docker,
  { container, text, user }: ShellCommand,
): Promise<number | null> {
  const args = ['-c', text];
  const { ExecIDs } = containerShape.parse(await inspect(ctx, docker, `/containers/${container}/json`));
  for (const id of ExecIDs) {
    const { ProcessConfig, Running } = execShape.parse(await inspect(ctx, docker, `/exec/${id}/json`));
    if (Running && isDeepStrictEqual(ProcessConfig.arguments, args)) await awaitEnd(ctx, docker, id);
  }
  const id = await call(ctx, 'run a command in a container', async (signal) => {
    const post = (path: string, body: object) => request(docker, path, signal, { method: 'POST', body });
    const created = await post(`/containers/${container}/exec`, { Cmd: ['/bin/sh', ...args], User: user });
    const { Id } = createdShape.parse(created);
    await post(`/exec/${Id}/start`, { Detach: true });
    return Id;
  });
  return awaitEnd(ctx, docker, id);
}

async function awaitEnd(ctx: Ctx, docker: Docker, id: string): Promise<number | null> {
  for (let polls = 1; ; polls += 1) {
    const found = await inspect(ctx, docker, `/exec/${id}/json`);
    if (found === null) return null;
    const { ExitCode, Running } = execShape.parse(found);
    if (!Running && typeof ExitCode === 'number') return ExitCode;
    await sleep(backoffMs(POLL, polls), ctx.signal);
  }
}

/** Returns null if the engine does not know the path. */
function inspect(ctx: Ctx, docker: Docker, path: string): Promise<unknown> {
  return call(ctx, 'follow a command in a container', (signal) =>
    orAbsent(() => request(docker, path, signal), null),
  );
}
