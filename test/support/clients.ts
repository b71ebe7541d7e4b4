/** Clients of Docker's API that Debian does not have. Each is installed into build/cache when a test first needs it. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { exec, execOk } from './exec.js';
import { cached, hashOf } from './lab-seed.js';

const INSTALL = { timeoutMs: 600_000 };

export const NEEDS_MICROMAMBA = 'this client comes from conda-forge: install micromamba to test it';

/** Returns the folder with the programs of a package of conda-forge; null without micromamba. */
export async function fromCondaForge(name: string, version: string): Promise<string | null> {
  if ((await exec('micromamba', ['--version'])).code !== 0) return null;
  const folder = await cached(`${name}${version}`, hashOf(version), async (prefix) => {
    await execOk(
      'micromamba',
      ['create', '-y', '-p', prefix, '-c', 'conda-forge', `${name}=${version}`],
      INSTALL,
    );
  });
  return join(folder, 'bin');
}

/** Returns a folder in which a program can import the package. It is no dependency, because it brings 170 others. */
export function withTestcontainers(): Promise<string> {
  const wanted = 'testcontainers@12.2.2';
  return cached('testcontainers', hashOf(wanted), async (cwd) => {
    mkdirSync(cwd);
    writeFileSync(join(cwd, 'package.json'), '{}');
    await execOk('npm', ['install', '--ignore-scripts', '--no-audit', '--no-fund', wanted], {
      ...INSTALL,
      cwd,
    });
  });
}
