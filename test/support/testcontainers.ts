/**
 * testcontainers-node, a client of Docker's API. It is installed into build/cache when a test first needs it.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { execOk } from './exec.js';
import { DOWNLOAD_ENV } from './lab.js';
import { cached, hashOf } from './cache.js';

/**
 * Returns a folder in which a program can import the package. It is no dependency, because it brings 170
 * others.
 */
export function withTestcontainers(): Promise<string> {
  const wanted = 'testcontainers@12.2.2';
  return cached('testcontainers', hashOf(wanted), async (cwd) => {
    mkdirSync(cwd);
    writeFileSync(join(cwd, 'package.json'), '{}');
    await execOk('npm', ['install', '--ignore-scripts', '--no-audit', '--no-fund', wanted], {
      timeoutMs: 600_000,
      env: DOWNLOAD_ENV,
      cwd,
    });
  });
}
