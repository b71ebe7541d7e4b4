/** The two servers that commands use. admin-client.ts and engine-client.ts implement these interfaces. */

/** The parameters in the query of a request. Those that are undefined are left out. */
export type Query = Readonly<Record<string, string | undefined>>;

/** The admin socket of the plugin. Each method rejects with a Failure. `timeoutMs` limits the whole exchange. */
export interface AdminClient {
  get<Message>(path: string, query?: Query, timeoutMs?: number): Promise<Message>;
  post<Message>(path: string, body: object, timeoutMs?: number): Promise<Message>;
  /** Sends a DELETE request. */
  remove(path: string, query?: Query): Promise<void>;
}

/** The Docker engine that the docker command uses. */
export interface Engine {
  /** Its address, for example `unix:///var/run/docker.sock`. */
  readonly endpoint: string;
  /** The path of its socket on this host; null if the endpoint is not a unix socket. */
  readonly socketPath: string | null;
  /** Sends a GET request and parses the answer. Rejects with an error of node:http or with a Failure. */
  ask(path: string): Promise<unknown>;
}
