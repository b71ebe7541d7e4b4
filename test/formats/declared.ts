/** Finds all that the source declares as stored, also in a part or a service that is added later. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Format } from '../../src/lib/formats/format.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { isObject } from '../../src/lib/json.js';
import type { OperationKind } from '../../src/operations/operation.js';
import { remountKind } from '../../src/operations/remount.js';
import { resizeKind } from '../../src/operations/resize.js';
import type { Core } from '../../src/services/core.js';
import { parseConfig } from '../../src/config/config.js';
import { loadPlugins, loadSettings } from '../../src/services/list.js';
import type { ServicePlugin } from '../../src/services/service.js';
import { ctx } from '../fakes/volume-host.js';

const top = join(import.meta.dirname, '../..');
const DECLARATION = /(?:new Format|\bcodec)\(\s*'([^']+)'/g;

/** Returns path -> text of each source file. */
export function readSources(): Map<string, string> {
  const files = globSync('src/**/*.ts', { cwd: top });
  return new Map(files.map((file) => [file, readFileSync(join(top, file), 'utf8')]));
}

/** Returns the formats by their names. */
export async function findFormats(): Promise<Map<string, Format<object>>> {
  const formats = new Map<string, Format<object>>();
  for (const [file, text] of readSources()) {
    const names = Array.from(text.matchAll(DECLARATION), ([, name = '']) => name);
    const exported = names.length === 0 ? [] : formatsIn({ ...(await import(join(top, file))) });
    for (const name of names) {
      const format = exported.find((one) => one.name === name);
      if (format === undefined) throw new Error(`export the format "${name}" from ${file}`);
      if (formats.has(name)) throw new Error(`two formats have the name "${name}"`);
      formats.set(name, format);
    }
  }
  return formats;
}

/** A format is exported by itself, in its codec, or in a table of codecs. */
function formatsIn(value: unknown, depth = 3): Format<object>[] {
  if (value instanceof Format) return [value as Format<object>];
  return depth > 0 && isObject(value) ? Object.values(value).flatMap((one) => formatsIn(one, depth - 1)) : [];
}

/** Stands for each part of the core. Nothing works with it, but the services declare their kinds. */
const anything: unknown = new Proxy(() => undefined, {
  get(_target, name) {
    if (name === Symbol.iterator) return () => [].values();
    if (name === Symbol.toPrimitive) return () => '';
    // It is also a promise that never settles.
    return anything;
  },
  apply: () => anything,
});

/** Services copy the fields of the core, so it needs real ones. */
async function createCore(): Promise<Core> {
  const config = parseConfig({}, await loadSettings());
  const declarations = ['src/services/core.ts', 'src/volumes/deps.ts', 'src/volumes/connected-deps.ts']
    .map((file) => readFileSync(join(top, file), 'utf8'))
    .join('');
  const fields = Array.from(declarations.matchAll(/readonly (\w+):/g), ([, name]) => [name, anything]);
  const paths = { ...createHostPaths('/nowhere', '/nowhere'), view: () => '/nowhere' };
  return { ...Object.fromEntries(fields), config, paths } as Core;
}

/** Returns the kinds of operations by their names. */
export async function findKinds(): Promise<Map<string, OperationKind>> {
  const ended = { ...ctx, signal: AbortSignal.abort() };
  const core = await createCore();
  const apis = new Map<ServicePlugin, unknown>();
  const kinds: OperationKind[] = [resizeKind(anything as never), remountKind(anything as never)];
  for (const plugin of await loadPlugins()) {
    const started = plugin.start(ended, core, (other) => apis.get(other) as never);
    apis.set(plugin, started.api);
    kinds.push(...(started.kinds ?? []));
  }
  return new Map(kinds.map((kind) => [kind.name, kind]));
}
