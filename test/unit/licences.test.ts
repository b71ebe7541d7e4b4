import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';

interface Locked {
  readonly version?: string;
  readonly dev?: boolean;
  readonly devOptional?: boolean;
  readonly license?: string;
  readonly optional?: boolean;
}

const { packages } = JSON.parse(readFileSync('package-lock.json', 'utf8')) as {
  packages: Record<string, Locked>;
};
/** The packages that the plugin contains: all except those that only development needs. */
const production = Object.entries(packages).filter(
  ([name, entry]) => name !== '' && entry.dev !== true && entry.devOptional !== true,
);

/** Licences that require at most a copy of their text. */
const allowed = new Set([
  ...['MIT', 'ISC', '0BSD', 'BSD-2-Clause', 'BSD-3-Clause', 'Apache-2.0', 'Unlicense', 'BlueOak-1.0.0'],
  ...['(MIT OR CC0-1.0)', '(Unlicense OR Apache-2.0)', 'Python-2.0', 'CC0-1.0'],
]);

interface Manifest {
  readonly license?: string;
  /** Old packages use this field instead of `license`. */
  readonly licenses?: readonly { readonly type: string }[];
}

function licenceOf(name: string, { license }: Locked): string {
  if (license !== undefined) return license;
  const file = join(name, 'package.json');
  const manifest = existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Manifest) : {};
  return manifest.license ?? manifest.licenses?.map(({ type }) => type).join(' and ') ?? 'no licence';
}

describe('the npm packages in the plugin', () => {
  it('have licences that allow redistribution', () => {
    const wrong = production
      .map(([name, entry]) => `${name}: ${licenceOf(name, entry)}`)
      .filter((line) => !allowed.has(line.slice(line.indexOf(': ') + 2)));
    expect(wrong).toEqual([]);
  });

  it('each have a checksum in package-lock.json', () => {
    for (const [name, entry] of production) {
      expect(name).toEqual(name);
      expect((entry as { integrity?: string }).integrity).toEqual(expect.stringMatching(/^sha512-/));
    }
  });

  it('are fewer than 250', () => {
    console.log(`${String(production.length)} packages for production`);
    expect(production.length).toBeLessThan(250);
  });
});
