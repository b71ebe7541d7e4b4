import type { RequestListener } from 'node:http';
import { createUnixServer } from '../lib/unix-server.js';
import type { RouterDeps } from './router.js';

/** The server on the socket at which Docker calls the plugin. */
export interface VolumeDriver {
  /**
   * Replaces a stale socket file and listens, then loads the router. Calls wait until the router is loaded.
   * @throws AppError `conflict` if another process listens on the socket
   */
  listen(socketPath: string): Promise<void>;
  /** Gives running calls up to 3 s to finish, then closes their connections, which aborts them. */
  close(): Promise<void>;
}

/** dockerd kills a plugin 10 s after SIGTERM. The rest of the shutdown needs time too. */
const drainMs = 3000;

/** Creates the server that Docker calls. It does not listen yet. */
export function createVolumeDriver(deps: RouterDeps): VolumeDriver {
  const router = Promise.withResolvers<RequestListener>();
  const server = createUnixServer((request, response) => {
    void router.promise.then((handle) => {
      handle(request, response);
    });
  });
  return {
    async listen(socketPath: string) {
      await server.listen(socketPath);
      const { createRouter } = await import('./router.js');
      router.resolve(createRouter(deps));
    },
    close: () => server.close(drainMs),
  };
}
