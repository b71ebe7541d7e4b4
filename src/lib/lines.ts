import type { Readable } from 'node:stream';

/**
 * The lines of a stream that are not empty. To limit memory, skips the rest of a line that exceeds maxChars,
 * and yields null.
 */
export async function* linesOf(stream: Readable, maxChars: number): AsyncGenerator<string | null> {
  /** The line whose end has not arrived yet. */
  let rest = '';
  let skipping = false;
  for await (const chunk of stream.setEncoding('utf8') as AsyncIterable<string>) {
    // Searches only the new chunk for `\n`. To search `rest` each time would take quadratic time for a long
    // line.
    const [end = '', ...begun] = chunk.split('\n');
    rest += end;
    for (const line of begun) {
      if (!skipping && rest.trim() !== '') yield rest;
      skipping = false;
      rest = line;
    }
    if (!skipping && rest.length > maxChars) {
      skipping = true;
      yield null;
    }
    if (skipping) rest = '';
  }
}
