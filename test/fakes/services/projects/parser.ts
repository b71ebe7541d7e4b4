/** Parses in the process of the test, which is faster than a worker process, and has no limits of its own. */
import type { Parser } from '../../../../src/services/projects/definition/parser.js';
import * as parsers from '../../../../src/services/projects/definition/parsers.js';

export const parser: Parser = {
  call: (_ctx, name, args) => Promise.resolve().then(() => Reflect.apply(parsers[name], null, args) as never),
};
