/** The builds that users may have, and how a lab host gets one: from a registry, as users do. */
import { join } from 'node:path';
import { cached } from './cache.js';
import { execOk } from './exec.js';
import { type LabHost, startLabHost } from './lab.js';
import { registryName, registryStorage, repository, startRegistry, upload } from './lab-seed.js';
import { INSTALL, typeOk } from './new-user.js';
import { blockOf } from './pages.js';
import { untilUsable } from './product.js';

/** Each commit from which an upgrade must work, oldest first. Add to this list, and never remove from it. */
export const releasedCommits: readonly string[] = ['87e67408', '6464414f'];

/** A first build unpacks Debian's packages. */
export const BUILD_MS = 1_800_000;

const startBare = (name: string) => startLabHost({ name, images: false });

/** Returns the storage of a registry that has the plugin of this commit. Builds it only once. */
export function registryOfCommit(commit: string): Promise<string> {
  return cached(`lab-released-${commit}`, 'registry', async (storage) => {
    const plugin = await execOk(join(repository, 'plugin/dev/previous-plugin.sh'), [commit], {
      timeoutMs: BUILD_MS,
    });
    const host = await startBare('released');
    try {
      const packed = join(host.dir, 'packed');
      await execOk(join(repository, 'plugin/release/pack.sh'), [plugin, packed], { timeoutMs: BUILD_MS });
      await startRegistry(host, storage);
      await upload(host, packed);
    } finally {
      await host.close();
    }
  });
}

/** Like `registryOfCommit`, for the plugin of this work tree. */
export function registryOfThisBuild(): Promise<string> {
  return registryStorage(startBare);
}

/** Installs the plugin of a registry, which brings its own `docker openebs`. */
export function installFrom(host: LabHost, storage: string, settings: string): Promise<void> {
  return withRegistry(host, storage, `${INSTALL} ${settings}`);
}

/** Runs the commands of docs/install.md. */
export function upgradeFrom(host: LabHost, storage: string): Promise<void> {
  const commands = blockOf('install', 'docker plugin upgrade');
  return withRegistry(host, storage, `PLUGIN=${registryName}\n${commands}`);
}

async function withRegistry(host: LabHost, storage: string, script: string): Promise<void> {
  const registry = await startRegistry(host, storage);
  await typeOk(host, script);
  await registry.stop();
  await untilUsable(host);
}
