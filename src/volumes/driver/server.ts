import type { RequestListener } from 'node:http';
import { createUnixServer } from '../../lib/unix-server.js';

/** The server on the socket at which Docker calls the plugin. */
export interface VolumeDriver {
  /**
   * Replaces a stale socket file and listens. Calls wait until `serve` is called.
   * @throws AppError `conflict` if another process listens on the socket
   */
  listen(socketPath: string): Promise<void>;
  /** Passes the calls that wait, and all later ones, to the router (router.ts). */
  serve(router: RequestListener): void;
  /** Gives running calls up to 3 s to finish, then closes their connections, which aborts them. */
  close(): Promise<void>;
}

/** dockerd kills a plugin 10 s after SIGTERM. The rest of the shutdown needs time too. */
const drainMs = 3000;

/** Creates the server that Docker calls. It does not listen yet. */
export function createVolumeDriver(): VolumeDriver {
  const router = Promise.withResolvers<RequestListener>();
  const server = createUnixServer((request, response) => {
    void router.promise.then((handle) => {
      handle(request, response);
    });
  });
  return {
    listen: (socketPath) => server.listen(socketPath),
    serve: router.resolve,
    close: () => server.close(drainMs),
  };
}
