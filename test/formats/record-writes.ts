/**
 * With RECORD_SAMPLES=COMMIT, vitest runs this before each file of unit tests. It keeps what the code in src/
 * writes in a format, or for a kind of operation, that has no sample of its version yet.
 */
import { appendFileSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, vi } from 'vitest';
import { Format } from '../../src/lib/formats/format.js';
import { readSamples, SAMPLES, type Sample, subjectOf, WRITTEN_FILE } from './samples.js';

const commit = process.env['RECORD_SAMPLES'] ?? '';
const known = new Set(readSamples().map(subjectOf));
// oxlint-disable-next-line typescript/unbound-method -- the spy calls it with the right `this`
const { encode } = Format.prototype;

beforeEach(() => {
  const spy = vi.spyOn(Format.prototype, 'encode').mockImplementation(function (
    this: Format<object>,
    value: object,
  ) {
    const text = encode.call(this, value);
    if (!isCalledByTest()) keep({ commit, place: '', format: this.name, text });
    return text;
  });
  return () => {
    spy.mockRestore();
  };
});

/** What a test makes up is no sample. */
function isCalledByTest(): boolean {
  const callers = (new Error().stack ?? '').split('\n').slice(1);
  const plumbing = /record-writes|node_modules|lib\/formats\/|state\/codec/;
  return callers.find((line) => !plumbing.test(line))?.includes('/test/') ?? false;
}

function keep(sample: Sample): void {
  if (known.has(subjectOf(sample))) return;
  known.add(subjectOf(sample));
  mkdirSync(join(SAMPLES, commit), { recursive: true });
  appendFileSync(join(SAMPLES, commit, WRITTEN_FILE), `${JSON.stringify([sample.format, sample.text])}\n`);
}
