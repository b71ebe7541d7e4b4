/**
 * A second volume driver on a lab host. The test decides when it answers, and so how long a container takes
 * to start or stop.
 */
import { EventEmitter, once } from 'node:events';
import { createServer } from 'node:http';
import { join } from 'node:path';
import type { LabHost } from './lab.js';

/** Answers a call of the engine: with this error, or else with success. */
type Answer = (error?: string) => void;

export interface SlowDriver {
  /** Waits for the engine's next mount, and returns the function that answers it. */
  nextMount(): Promise<Answer>;
  /** Waits for the engine's next unmount, and returns the function that answers it. */
  nextUnmount(): Promise<Answer>;
  close(): Promise<void>;
}

/**
 * Starts the driver. It has one volume, which has the driver's name. It answers at once unless the test waits
 * for the call.
 */
export async function startSlowDriver(host: LabHost, name: string): Promise<SlowDriver> {
  const directory = `/run/${name}-volume`;
  await host.shellOk(`mkdir -p ${directory}`);
  // Each call of the engine finds its fields in this answer.
  const body = { Implements: ['VolumeDriver'], Volume: { Name: name }, Mountpoint: directory };
  const calls = new EventEmitter<{ mount: [Answer]; unmount: [Answer] }>();
  const server = createServer((request, response) => {
    request.resume();
    const answer: Answer = (error = '') => void response.end(JSON.stringify({ ...body, Err: error }));
    const call =
      request.url === '/VolumeDriver.Mount' ? 'mount' : request.url === '/VolumeDriver.Unmount' && 'unmount';
    const isAwaited = call !== false && calls.emit(call, answer);
    if (!isAwaited) answer();
  });
  await once(server.listen(join(host.run, `docker/plugins/${name}.sock`)).unref(), 'listening');
  const next = async (call: 'mount' | 'unmount') => ((await once(calls, call)) as [Answer])[0];
  return {
    nextMount: () => next('mount'),
    nextUnmount: () => next('unmount'),
    close: () => server[Symbol.asyncDispose](),
  };
}
