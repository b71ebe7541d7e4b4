/** Runs the user's own `docker`, and other programs, for a command. */
import { spawn } from 'node:child_process';
import { splitLines } from '../lib/text.js';

export interface Ran {
  readonly isOk: boolean;
  readonly output: string;
  /** The end of both outputs, mixed as a terminal shows them. */
  readonly lastLines: readonly string[];
}

export interface RunOptions {
  /** Ends the program. It has failed then. */
  readonly signal: AbortSignal;
}

export const LAST_LINES = 20;
const MAX_TAIL_LENGTH = 20_000;

export function run(program: string, args: readonly string[], { signal }: RunOptions): Promise<Ran> {
  return new Promise((resolve) => {
    const child = spawn(program, args, {
      signal,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let [output, tail] = ['', ''];
    const note = (text: string) => (tail = (tail + text).slice(-MAX_TAIL_LENGTH));
    const end = (isOk: boolean) => {
      resolve({ isOk, output, lastLines: splitLines(tail.trimEnd()).filter(Boolean).slice(-LAST_LINES) });
    };
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      output += text;
      note(text);
    });
    child.stderr.setEncoding('utf8').on('data', note);
    child.on('close', (code) => {
      end(code === 0);
    });
    child.on('error', ({ message }) => {
      if (!signal.aborted) note(message);
      // Its own children may keep the pipes open.
      for (const pipe of [child.stdout, child.stderr]) pipe.destroy();
      end(false);
    });
  });
}
