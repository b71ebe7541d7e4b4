/** The plugin's side of the command `run`. plugin/roles/CephClient.pm is the other side. */
import type { Socket } from 'node:net';
import { AppError } from '../../../../errors.js';
import { connectUntrusted } from '../../../../lib/untrusted-files.js';
import { fieldsOf } from '../../../jobs/job-sockets.js';
import type { Job } from '../../../jobs/jobs.js';
import type { CephResult } from './ceph.js';

/** A program, and the files in its working directory. It reads the file `input`. */
export type ClientProgram = Pick<Job, 'command' | 'environment' | 'files'>;

const READY = 'ready\n';
const MAX_OUTPUT_BYTES = 64 * 2 ** 20;
const KEPT_ERROR_CHARS = 8192;
/** Larger than the longest field that the role sends. */
const MAX_PENDING_BYTES = 2 ** 20;

/**
 * Runs a program in the role behind this socket. Returns null if the role does not run: then the program has
 * not started.
 * @throws `unavailable` if the role ends before the program does; the reason of the signal after it has
 * aborted
 */
export async function runInClient(
  socketPath: string,
  program: ClientProgram,
  signal: AbortSignal,
): Promise<CephResult | null> {
  signal.throwIfAborted();
  const socket = connectUntrusted(socketPath);
  const abort = () => socket.destroy();
  signal.addEventListener('abort', abort, { once: true });
  const answer = new Answer();
  try {
    socket.write('run\n');
    await follow(socket, answer, program);
  } finally {
    signal.removeEventListener('abort', abort);
    socket.destroy();
  }
  const result = answer.result();
  if (result) return result;
  signal.throwIfAborted();
  if (!answer.isReady) return null;
  throw new AppError(
    'unavailable',
    'the container of the Ceph client has stopped during a command: try again',
  );
}

/** Resolves when the connection has ended. */
function follow(socket: Socket, answer: Answer, program: ClientProgram): Promise<void> {
  return new Promise((resolve, reject) => {
    // The event `close` follows each error.
    socket.on('error', () => undefined);
    socket.on('close', () => {
      resolve();
    });
    socket.on('data', (chunk: Buffer) => {
      const wasReady = answer.isReady;
      if (!answer.add(chunk)) reject(new AppError('internal', 'the answer of the Ceph client is too long'));
      else if (answer.isReady && !wasReady) socket.write(Buffer.concat(fieldsOf(program)));
    });
  });
}

/** Collects what the role sends. */
class Answer {
  isReady = false;
  #pending: Buffer = Buffer.alloc(0);
  readonly #output: Buffer[] = [];
  #outputBytes = 0;
  #errors = '';
  #code: number | null = null;

  /** Returns false if the answer has become too long. */
  add(chunk: Buffer): boolean {
    this.#pending = Buffer.concat([this.#pending, chunk]);
    if (!this.isReady && this.#pending.toString('latin1', 0, READY.length) === READY) {
      this.isReady = true;
      this.#pending = this.#pending.subarray(READY.length);
    }
    while (this.#takeField());
    return this.#pending.length < MAX_PENDING_BYTES && this.#outputBytes <= MAX_OUTPUT_BYTES;
  }

  /** Null until the program has ended. */
  result(): CephResult | null {
    if (this.#code === null) return null;
    return { code: this.#code, stdout: Buffer.concat(this.#output), stderr: this.#errors };
  }

  #takeField(): boolean {
    const [head, kind, length] = /^(\w+) (\d+)\n/.exec(this.#pending.toString('latin1', 0, 32)) ?? [];
    if (head === undefined || this.#pending.length < head.length + Number(length)) return false;
    const value = this.#pending.subarray(head.length, head.length + Number(length));
    this.#pending = this.#pending.subarray(head.length + value.length);
    if (kind === 'exit') this.#code = Number(value.toString());
    else if (kind === 'errors') this.#errors = (this.#errors + value.toString()).slice(-KEPT_ERROR_CHARS);
    else {
      this.#output.push(value);
      this.#outputBytes += value.length;
    }
    return true;
  }
}
