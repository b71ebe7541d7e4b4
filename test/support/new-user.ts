/** A host as a new user has it: with Docker, and with nothing of this project. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { failure, type Result } from './exec.js';
import { type LabHost, type LabOptions, startLabHost } from './lab.js';
import { registryName, registryStorage, repository, startRegistry } from './lab-seed.js';

/** A boot script that hides this repository and every Node. */
export const DOCKER_ALONE = `
  mount -t tmpfs -o mode=755 none ${repository}
  for program in node npm; do
    while path=$(command -v $program) && [ -s "$path" ]; do mount --bind /dev/null "$path"; done
  done`;

/** Installs the plugin from the host's registry. Settings can follow. */
export const INSTALL = `docker plugin install --alias openebs --grant-all-permissions ${registryName}`;

/**
 * Runs a script as root. It has a configuration of its own, because the host shares the home directory of
 * this machine.
 */
export function type(host: LabHost, script: string, input = ''): Promise<Result> {
  return host.shell(`export DOCKER_CONFIG=/run/docker-config; ${script}`, { timeoutMs: 400_000, input });
}

/** Like `type`, but returns all that the script has printed, and throws if it fails. */
export async function typeOk(host: LabHost, script: string, input = ''): Promise<string> {
  const result = await type(host, script, input);
  if (result.code !== 0) throw new Error(failure(script, result));
  return result.stdout + result.stderr;
}

/** Starts a host without the plugin, and a registry on it that has the plugin. */
export async function startHostWithRegistry(options: LabOptions): Promise<LabHost> {
  const storage = await registryStorage((name) => startLabHost({ name, images: false }));
  const host = await startLabHost(options);
  await startRegistry(host, storage);
  return host;
}

/**
 * Starts a host with Docker alone, and the unpacked release archive in /var/lib/release.
 * @param more other folders of this machine, by their names in /var/lib
 */
export function startHostWithRelease(more: Readonly<Record<string, string>> = {}): Promise<LabHost> {
  const releases = join(repository, 'build/release');
  const [release = ''] = readdirSync(releases);
  const mounts = Object.entries({ release: join(releases, release), ...more }).map(
    ([name, folder]) => `mkdir /var/lib/${name}; mount --bind ${folder} /var/lib/${name}`,
  );
  return startLabHost({ name: 'install', bootScript: [...mounts, DOCKER_ALONE].join('\n') });
}
