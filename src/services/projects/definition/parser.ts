/** The way from the plugin to parsers.ts. */
import { type Isolated, IsolatedModule } from '../../../lib/isolated-module.js';
import type * as parsers from './parsers.js';

/** Parses the files of projects. */
export type Parser = Isolated<typeof parsers>;

/** Returns a parser that starts a worker process when it needs one. */
export function createParser(): Parser {
  return new IsolatedModule<typeof parsers>(new URL('./parsers', import.meta.url));
}
