/** Reads the options of a volume from the command line, and runs `volume update`. */
import type { InputOf } from '../admin/contract.js';
import { quote } from '../lib/text.js';
import { exitCodes, Failure, type Run } from './command.js';
import type { updatedVolumeJson } from './json/volumes.js';
import type { JsonOf } from './json/shape.js';

interface UpdateOptions {
  readonly opt: readonly string[];
}

export const updateVolume: Run<UpdateOptions, JsonOf<typeof updatedVolumeJson>> = async (
  { names: [volume = ''], options: { opt } },
  { admin },
) => {
  if (opt.length === 0)
    throw new Failure(exitCodes.usage, 'nothing to change: give an option, such as -o snapshots=daily:7');
  const request: InputOf<'POST', '/v1/volumes/update'> = { volume, options: parseOptArguments(opt) };
  await admin.post('/v1/volumes/update', request);
  return { document: request, text: `${volume}\n` };
};

/**
 * Parses the values of `--opt`.
 * @throws Failure `usage`
 */
export function parseOptArguments(texts: readonly string[]): Readonly<Record<string, string>> {
  return Object.fromEntries(
    texts.map((text): [string, string] => {
      const equals = text.indexOf('=');
      if (equals > 0) return [text.slice(0, equals), text.slice(equals + 1)];
      throw new Failure(exitCodes.usage, `invalid --opt ${quote(text)}: use KEY=VALUE`);
    }),
  );
}
