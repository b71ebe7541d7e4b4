/** Serializes the changes to an object that several projects share. The engine has no conditional updates. */
import type { Ctx } from '../context.js';
import type { DockerClient } from './client.js';
import { KeyedMutex } from '../lib/keyed-mutex.js';

const mutexes = new WeakMap<DockerClient, KeyedMutex>();

/**
 * Runs a change while no other change runs for the same object and engine client. It does not lock out users
 * or other hosts.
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
