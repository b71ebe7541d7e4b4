import { Readable } from 'node:stream';
import fc from 'fast-check';
import { expect, test } from 'vitest';
import { linesOf } from '../../../src/lib/lines.js';
import { anyText } from '../../support/any-text.js';

async function split(chunks: Buffer[], maxChars = 1_000_000) {
  const lines: (string | null)[] = [];
  for await (const line of linesOf(Readable.from(chunks, { objectMode: false }), maxChars)) lines.push(line);
  return lines;
}

function cutAt(bytes: Buffer, places: number[]): Buffer[] {
  const ends = [...places.map((place) => place % (bytes.length + 1)), bytes.length].sort((a, b) => a - b);
  return ends.map((end, index) => bytes.subarray(ends[index - 1] ?? 0, end));
}

test('reads whole lines wherever the chunks end, also inside a character', async () => {
  const line = anyText().map((text) => JSON.stringify({ text }));
  await fc.assert(
    fc.asyncProperty(fc.array(line), fc.array(fc.nat(100_000)), async (lines, places) => {
      const bytes = Buffer.from(lines.map((text) => `${text}\n`).join(''));
      const whole = bytes.toString().split('\n').slice(0, -1);
      expect(await split(cutAt(bytes, places))).toEqual(whole);
    }),
  );
});

test('reads a four-byte character that arrives byte by byte', async () => {
  const bytes = Buffer.from('{"name":"🐳 Kübel"}\n');
  expect(await split([...bytes].map((byte) => Buffer.from([byte])))).toEqual(['{"name":"🐳 Kübel"}']);
});

test('drops a line that is too long, reports it once, and reads the next line', async () => {
  const chunks = ['a'.repeat(60), 'a'.repeat(60), 'a'.repeat(60), '\nnext\n'].map((text) =>
    Buffer.from(text),
  );
  expect(await split(chunks, 100)).toEqual([null, 'next']);
});

test('ignores empty lines', async () => {
  expect(await split([Buffer.from('\n\r\n \na\n\n')])).toEqual(['a']);
});
