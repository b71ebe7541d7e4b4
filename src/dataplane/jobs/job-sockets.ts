/** The plugin's side of the three sockets of a job. plugin/roles/Job.pm is the other side. */
import { once } from 'node:events';
import { createServer, type Server, type Socket } from 'node:net';
import path from 'node:path';
import { StringDecoder } from 'node:string_decoder';
import type { Job } from './jobs.js';

/** The rest of a longer line is dropped, so that a program cannot use up the plugin's memory. */
const MAX_LINE_CHARS = 1 << 20;
const KEPT_ERROR_LINES = 20;
const KEPT_ERROR_CHARS = 2000;

/** What a job has sent when it has closed its sockets. */
export interface JobAnswer {
  /** Null if the job was killed. */
  readonly code: number | null;
  readonly errors: readonly string[];
}

/** Listens for one job, sends it its command, and passes its output on. */
export class JobSockets {
  readonly #servers: Server[] = [];
  readonly #connections: Promise<Socket>[] = [];

  /** Creates the sockets in this directory. */
  async listen(directory: string): Promise<void> {
    for (const name of ['control', 'output', 'errors']) {
      const server = createServer();
      server.maxConnections = 1;
      this.#servers.push(server);
      const connection = Promise.withResolvers<Socket>();
      server.once('connection', (socket) => {
        // A job that is killed resets its connections. The missing exit code reports that.
        connection.resolve(socket.on('error', () => undefined));
      });
      this.#connections.push(connection.promise);
      await once(server.listen(path.join(directory, name)), 'listening');
    }
  }

  /** Resolves when the job has connected. */
  async connected(): Promise<void> {
    await Promise.all(this.#connections);
  }

  /** Starts the program, and resolves at its end. Rejects at once if a listener throws. */
  async run(job: Job): Promise<JobAnswer> {
    const [control, output, errorOutput] = (await Promise.all(this.#connections)) as [Socket, Socket, Socket];
    const errors: string[] = [];
    let code: number | null = null;
    const onErrorLine = (line: string) => {
      if (errors.push(line.slice(0, KEPT_ERROR_CHARS)) > KEPT_ERROR_LINES) errors.shift();
      job.onErrorLine?.(line);
    };
    control.write(Buffer.concat(fieldsOf(job)));
    await Promise.all([
      readLines(control, (line) => (code = /^\d+$/.test(line) ? Number(line) : null)),
      this.#passOutput(job, output),
      readLines(errorOutput, onErrorLine),
    ]);
    return { code, errors };
  }

  async #passOutput({ onLine = () => undefined, onOutput, onSocket }: Job, output: Socket): Promise<void> {
    if (onSocket === undefined) return onOutput ? read(output, onOutput) : readLines(output, onLine);
    // The consumer of `onSocket` may be slower than the program, and must still get the last bytes.
    const closed = output.closed ? null : new Promise((resolve) => output.once('close', resolve));
    onSocket(output);
    await closed;
  }

  /** Closes all sockets. A program that still runs gets SIGINT. */
  close(): void {
    for (const server of this.#servers) server.close();
    for (const connection of this.#connections) void connection.then((socket) => socket.destroy());
  }
}

/** Returns what Job.pm reads before it starts a program. */
export function fieldsOf({
  abovePid = 0,
  command,
  environment = {},
  files = [],
  mounts = [],
}: Pick<Job, 'abovePid' | 'command' | 'environment' | 'files' | 'mounts'>): Buffer[] {
  const field = (kind: string, value: string | Buffer) =>
    Buffer.concat([Buffer.from(`${kind} ${String(Buffer.byteLength(value))}\n`), Buffer.from(value)]);
  return [
    ...mounts.flatMap(({ identity, source, target }) =>
      identity ? field('identity', [identity.device, identity.inode, target, source].join('\0')) : [],
    ),
    ...mounts.filter((one) => one.followsNoLinks).map(({ target }) => field('nosymfollow', target)),
    ...command.map((argument) => field('argument', argument)),
    ...Object.entries(environment).map(([name, value]) => field('variable', `${name}=${value}`)),
    ...files.flatMap(({ content, gid = 0, mode = 0o600, path: file, uid = 0 }) => [
      field('file', [mode, uid, gid, file].join(' ')),
      field('content', content),
    ]),
    field('above', String(abovePid)),
    field('start', ''),
  ];
}

function read(socket: Socket, onChunk: (chunk: Buffer) => void): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<undefined>();
  if (socket.closed) resolve(undefined);
  socket.once('close', () => {
    resolve(undefined);
  });
  socket.on('data', (chunk: Buffer) => {
    try {
      onChunk(chunk);
    } catch (reason) {
      reject(reason);
    }
  });
  return promise;
}

async function readLines(socket: Socket, onLine: (line: string) => unknown): Promise<void> {
  const decoder = new StringDecoder();
  let line = '';
  await read(socket, (chunk) => {
    const [end = '', ...begun] = decoder.write(chunk).split(/[\r\n]/);
    if (line.length < MAX_LINE_CHARS) line += end;
    for (const next of begun) {
      if (line !== '') onLine(line);
      line = next;
    }
  });
  if (line !== '') onLine(line);
}
