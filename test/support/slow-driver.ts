/** A second volume driver on a lab host. The test decides when it answers an unmount, and so how long a container takes to stop. */
import { EventEmitter, once } from 'node:events';
import { createServer } from 'node:http';
import { join } from 'node:path';
import type { LabHost } from './lab.js';

export interface SlowDriver {
  /** Waits for the engine's next unmount, and returns the function that answers it. */
  nextUnmount(): Promise<() => void>;
  close(): Promise<void>;
}

/** Starts the driver. It has one volume, which has the driver's name. */
export async function startSlowDriver(host: LabHost, name: string): Promise<SlowDriver> {
  const directory = `/run/${name}-volume`;
  await host.shellOk(`mkdir -p ${directory}`);
  // Each call of the engine finds its fields in this answer.
  const body = { Implements: ['VolumeDriver'], Volume: { Name: name }, Mountpoint: directory };
  const unmounts = new EventEmitter<{ unmount: [answer: () => void] }>();
  const server = createServer((request, response) => {
    request.resume();
    const answer = () => void response.end(JSON.stringify(body));
    if (request.url === '/VolumeDriver.Unmount') unmounts.emit('unmount', answer);
    else answer();
  });
  await once(server.listen(join(host.run, `docker/plugins/${name}.sock`)).unref(), 'listening');
  return {
    nextUnmount: async () => ((await once(unmounts, 'unmount')) as [() => void])[0],
    close: () => server[Symbol.asyncDispose](),
  };
}
