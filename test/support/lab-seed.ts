/**
 * The initial data of a lab host's engine: images and the installed plugin. `docker import` and `docker
 * plugin install` are slow. Each runs once, on a temporary host, and build/cache keeps the resulting
 * /var/lib/docker under a hash of the inputs. Each new host starts with a copy. The plugin is installed as
 * users install it: from a registry, under the alias `openebs`.
 */
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { expect } from 'vitest';
import { openEngine } from '../../src/docker/engine-call.js';
import { OwnImage, type PackedImage, readPackedImage } from '../../src/docker/own-image.js';
import { createLog } from '../../src/log.js';
import { cached, hashOf } from './cache.js';
import { exec, execOk, waitFor } from './exec.js';
import type { LabHost, LabProcess } from './lab.js';
import { createImages, imageInputs } from './lab-images.js';

export const repository = resolve(import.meta.dirname, '../..');
/** The built plugin that is tested. PLUGIN_FOLDER selects another build, for example to compare two. */
export const pluginFolder = process.env['PLUGIN_FOLDER'] ?? join(repository, 'build/plugin');

/**
 * Folder with the unpacked packages of another engine (see lab.ts). Each engine has its own entries in the
 * cache.
 */
export const engineFolder = process.env['LAB_ENGINE'];
const kindPrefix = engineFolder === undefined ? '' : `${basename(engineFolder)}-`;

export interface SeedOptions {
  readonly images: boolean;
  readonly plugin: boolean;
  /** Starts a host with an empty engine. */
  startBare(name: string): Promise<LabHost>;
}

/** Hash of the built plugin: of its config, and of the name, size, time and mode of each file. */
export async function pluginHash(): Promise<string> {
  const config = join(pluginFolder, 'config.json');
  if (!existsSync(config))
    throw new Error(`${pluginFolder} contains no built plugin: run \`make plugin\` first`);
  const listing = await execOk('find', [join(pluginFolder, 'rootfs'), '-printf', '%P %s %T@ %m %l\n']);
  return hashOf(readFileSync(config, 'utf8'), listing.split('\n').sort().join('\n'));
}

export async function copyTree(from: string, to: string): Promise<void> {
  mkdirSync(dirname(to), { recursive: true });
  await execOk('cp', ['-a', '--reflink=auto', '-T', from, to], { timeoutMs: 300_000 });
}

export const registryPort = 5000;
export const registryName = `127.0.0.1:${String(registryPort)}/openebs:test`;

/**
 * Starts Debian's docker-registry on the host's loopback address, where engines accept it without TLS. Hosts
 * can share `storage`.
 * @param more settings of the registry
 */
export async function startRegistry(host: LabHost, storage: string, more: object = {}): Promise<LabProcess> {
  const config = join(host.dir, 'registry.json');
  const settings = {
    version: 0.1,
    log: { level: 'warn' },
    storage: { filesystem: { rootdirectory: storage } },
    http: { addr: `127.0.0.1:${String(registryPort)}` },
    ...more,
  };
  writeFileSync(config, JSON.stringify(settings)); // YAML parsers accept JSON
  const registry = host.spawn('docker-registry', ['serve', config]);
  await waitFor(`the registry listens on port ${String(registryPort)}`, async () => {
    const listening = await host.shellOk('cat /proc/net/tcp');
    if (listening.includes(`:${registryPort.toString(16).toUpperCase()} 00000000:0000 0A`)) return true;
    return expect.fail(registry.output());
  });
  return registry;
}

export async function installFromRegistry(host: LabHost, ...settings: string[]): Promise<void> {
  const how = ['--alias', 'openebs', '--grant-all-permissions', '--disable'];
  await host.ok('plugin', 'install', ...how, registryName, ...settings);
}

/**
 * Creates the images of test containers, as engine data. `own`: also the one that the plugin would import.
 */
async function makeImages(folder: string, options: SeedOptions, own: PackedImage | null): Promise<void> {
  const host = await options.startBare('seed');
  try {
    await createImages(host);
    const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'seed' };
    if (own) await new OwnImage(openEngine(host.socket), own).ensure(ctx);
    await host.stopEngine();
    await copyTree(join(host.lib, 'docker'), folder);
    rmSync(join(folder, 'engine-id'), { force: true }); // each host needs an engine ID of its own
  } finally {
    await host.close();
  }
}

/** Returns the folder with the packed plugin. That of this repository is usually packed already. */
async function packPlugin(scratch: string): Promise<string> {
  const isOwn = pluginFolder === join(repository, 'build/plugin');
  const packed = join(isOwn ? join(repository, 'build') : scratch, 'packed');
  const args = isOwn ? [] : [resolve(pluginFolder), packed];
  await execOk(join(repository, 'plugin/release/pack.sh'), args, { timeoutMs: 300_000 });
  return packed;
}

/**
 * Puts a packed plugin into the host's registry, by default as `registryName`. `make push` would compress it
 * again, for half a minute.
 */
export async function upload(host: LabHost, packed: string, tag = 'test'): Promise<void> {
  const url = `http://127.0.0.1:${String(registryPort)}/v2/openebs`;
  const manifestType = 'application/vnd.docker.distribution.manifest.v2+json';
  const script = `
    cd ${packed}
    send() { curl -sS --fail --noproxy '*' "$@"; }
    for blob in sha256-*; do
      place=$(send -i -X POST ${url}/blobs/uploads/ | tr -d '\\r' | sed -n 's/^Location: //p')
      send -T $blob "$place&digest=sha256:\${blob#sha256-}"
    done
    send -T manifest.json -H 'Content-Type: ${manifestType}' ${url}/manifests/${tag}`;
  await host.shellOk(script, { timeoutMs: 300_000 });
}

/**
 * Creates a registry with the built plugin, and the engine data of a host that installed the plugin from it.
 */
async function makePlugin(folder: string, options: SeedOptions): Promise<void> {
  const host = await options.startBare('seed');
  try {
    await startRegistry(host, join(folder, 'registry'));
    await upload(host, await packPlugin(host.dir));
    // Saves each host a copy of Node. Hosts that install the plugin themselves get the command from it.
    await installFromRegistry(host, 'REGISTER_COMMAND=no');
    await host.stopEngine();
    await copyTree(join(host.lib, 'docker/plugins'), join(folder, 'plugins'));
  } finally {
    await host.close();
  }
}

async function pluginSeed(options: Pick<SeedOptions, 'startBare'>): Promise<string> {
  const hash = hashOf(await engineIdentity(), await pluginHash());
  return cached(`${kindPrefix}lab-plugin`, hash, (folder) =>
    makePlugin(folder, { ...options, images: false, plugin: false }),
  );
}

/** Returns the storage of a registry that contains the built plugin as `registryName`. */
export async function registryStorage(startBare: SeedOptions['startBare']): Promise<string> {
  return join(await pluginSeed({ startBare }), 'registry');
}

/** Identifies the engine and its features, because they change the format of its data. */
async function engineIdentity(): Promise<string> {
  const features = (process.env['LAB_ENGINE_ARGS'] ?? '').match(/--feature=\S+/g) ?? [];
  return (engineFolder ?? (await exec('dockerd', ['--version'])).stdout) + features.join(' ');
}

export async function seedEngineData(target: string, options: SeedOptions): Promise<void> {
  if (options.images) {
    const hasOwn = options.plugin && process.env['LAB_OWN_IMAGE'] === 'imported';
    const own = hasOwn ? await readPackedImage(join(pluginFolder, 'rootfs/app')) : null;
    const hash = hashOf(await engineIdentity(), await imageInputs(), JSON.stringify(own));
    const kind = `${kindPrefix}lab-${own ? 'all-images' : 'images'}`;
    await copyTree(await cached(kind, hash, (folder) => makeImages(folder, options, own)), target);
  }
  if (options.plugin) {
    const plugins = join(target, 'plugins');
    await copyTree(join(await pluginSeed(options), 'plugins'), plugins);
    replacePluginIds(plugins);
  }
}

/**
 * Gives each copied plugin a new ID. An engine names a plugin's cgroup after the plugin's ID, and all hosts
 * share the kernel's cgroups. Hosts with the same ID would share one cgroup, and newer engines could not stop
 * the plugin on one host while it runs on another.
 */
function replacePluginIds(plugins: string): void {
  for (const id of readdirSync(plugins).filter((name) => /^[0-9a-f]{64}$/.test(name))) {
    const other = randomBytes(32).toString('hex');
    const config = join(plugins, id, 'config.json');
    writeFileSync(config, readFileSync(config, 'utf8').replaceAll(id, other));
    renameSync(join(plugins, id), join(plugins, other));
  }
}
