/** Chooses the ports of a copy on 127.0.0.1. */
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { portsOf } from '../../docker/container-spec.js';
import { AppError } from '../../errors.js';
import type { Origin } from './origin.js';
import type { CopyPlan } from './plan.js';
import type { CopyPort, CopyRecord } from './record.js';

/** Linux gives none of these to an outgoing connection, and few programs listen there. */
const [FIRST, END] = [20_000, 23_000];
const ATTEMPTS = 200;

/**
 * Gives each published TCP port of the original a free one.
 * @param others the copies of this host, which may be stopped
 * @throws `conflict` if there is none
 */
export async function choosePorts(
  origin: Origin,
  plan: CopyPlan,
  others: readonly CopyRecord[],
): Promise<CopyPort[]> {
  const taken = new Set([
    ...origin.containers.flatMap(({ spec }) => portsOf(spec)).map(({ port }) => port),
    ...others.flatMap(({ ports }) => ports).map(({ published }) => published),
  ]);
  const ports: CopyPort[] = [];
  for (const { service, spec } of plan.services.map(({ container }) => container))
    for (const key of Object.keys(spec.HostConfig?.PortBindings ?? {}).filter((one) =>
      one.endsWith('/tcp'),
    )) {
      const published = await findFree(taken);
      taken.add(published);
      ports.push({ service, target: Number.parseInt(key, 10), published });
    }
  return ports;
}

async function findFree(taken: ReadonlySet<number>): Promise<number> {
  for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
    const port = randomInt(FIRST, END);
    if (!taken.has(port) && (await isFree(port))) return port;
  }
  const text = `the copy needs more ports than are free from ${String(FIRST)} to ${String(END)}: remove another copy`;
  throw new AppError('conflict', text);
}

/** The plugin has the network of its host. */
async function isFree(port: number): Promise<boolean> {
  const server = createServer().listen(port, '127.0.0.1');
  try {
    await once(server, 'listening');
    await server[Symbol.asyncDispose]();
    return true;
  } catch {
    return false;
  }
}
