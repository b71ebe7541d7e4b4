/** Lets one project at a time change an object that projects share. The engine has no change that depends on a condition. */
import type { Ctx } from '../context.js';
import type { DockerClient } from './client.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';

const mutexes = new WeakMap<DockerClient, KeyedMutex>();

/**
 * Runs a change when no other one runs for the same object and client of an engine. It does not hold off users or other hosts.
 * @param object such as `network proxy`
 */
export function changeShared<Result>(
  ctx: Ctx,
  engine: DockerClient,
  object: string,
  change: () => Promise<Result>,
): Promise<Result> {
  const mutex = mutexes.get(engine) ?? new KeyedMutex();
  mutexes.set(engine, mutex);
  return mutex.run(object, ctx.signal, change);
}
