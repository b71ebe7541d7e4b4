/** What the commands that take names of objects have in common. */
import { few, nearest, quote } from '../lib/text.js';
import { type Call, exitCodes, Failure, NotFound, type Output } from './command.js';
import type { removedJson } from './json/common.js';
import type { JsonOf } from './json/shape.js';

export interface InspectOptions {
  readonly pretty: boolean;
}

export interface ForceOption {
  readonly force: boolean;
}

/**
 * Shows the objects that exist, as JSON like docker's own `inspect`. Reports each name that does not exist.
 */
export function showFound<Thing extends object>(
  call: Call<InspectOptions>,
  results: readonly (Thing | Failure)[],
  details: (thing: Thing) => string,
): Output<readonly Thing[]> {
  const found = results.filter((one): one is Thing => !(one instanceof Failure));
  const failures = results.filter((one) => one instanceof Failure);
  return {
    document: found,
    prefersJson: !call.options.pretty,
    text: found.map((thing) => details(thing)).join('\n'),
    notes: failures.map(({ message }) => message),
    exitCode: failures.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
}

/**
 * Sends a request for each object that the user names. Continues after a failure, unless the plugin does not
 * answer.
 * @param field lists the objects whose request has succeeded in the JSON output
 * @param isHarmless true for a failure that is shown, but does not count for the exit code
 */
export async function forEachName<Field extends string>(
  names: readonly string[],
  field: Field,
  remove: (name: string) => Promise<unknown>,
  isHarmless: (failure: Failure) => boolean = () => false,
): Promise<Output<Record<Field, readonly string[]>>> {
  const removed: string[] = [];
  const failures: Failure[] = [];
  for (const name of names) {
    try {
      await remove(name);
      removed.push(name);
    } catch (reason) {
      if (!(reason instanceof Failure)) throw reason;
      failures.push(reason);
      if (reason.exitCode === exitCodes.unreachable) break;
    }
  }
  return {
    // The cast: the compiler widens a computed key to any string.
    document: { [field]: removed } as Record<Field, string[]>,
    text: removed.map((name) => `${name}\n`).join(''),
    ...(removed.length > 0 && { sentence: `${field} ${removed.join(', ')}` }),
    notes: failures.map(({ message }) => message),
    exitCode: failures.findLast((failure) => !isHarmless(failure))?.exitCode ?? exitCodes.ok,
  };
}

/** Runs a command `rm`. As in Docker, with `--force` it is no error if an object does not exist. */
export function removeEach(
  { names, options }: Call<ForceOption>,
  remove: (name: string) => Promise<unknown>,
): Promise<Output<JsonOf<typeof removedJson>>> {
  return forEachName(names, 'removed', remove, (failure) => options.force && failure instanceof NotFound);
}

/**
 * Returns the failure for an unknown name. It suggests the most similar name, or lists the names that exist.
 * @param kind for example `volume`
 */
export function notFound(kind: string, name: string, names: readonly string[]): Failure {
  const similar = nearest(name, names);
  const existing = names.length === 0 ? `there are no ${kind}s` : `existing ${kind}s: ${few(names)}`;
  const hint = similar === undefined ? existing : `did you mean ${similar}?`;
  return new NotFound(`there is no ${kind} ${quote(name)}; ${hint}`);
}
