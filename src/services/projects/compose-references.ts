/** Finds the other files that a Compose file names. The plugin has no Compose to ask. */
import path from 'node:path';
import { parseDocument } from 'yaml';
import { asList, asObject, asText, type JsonObject } from '../../lib/json.js';

/** Absolute paths, which can still contain variables. */
export interface References {
  /** From `include` and `extends`. They can name more files. */
  readonly composeFiles: readonly string[];
  /** From `env_file`, `label_file`, `secrets` and `configs`. */
  readonly otherFiles: readonly string[];
}

/**
 * Returns the files that this text names; none if it is no YAML.
 * @param directory where its relative paths begin
 */
export function referencesOf(text: string, directory: string): References {
  const model = parseModel(text);
  const entriesOf = (key: string) => Object.values(asObject(model[key])).map(asObject);
  const resolve = (values: readonly unknown[]) =>
    values
      .flat()
      .flatMap((value) => asObject(value)['path'] ?? value)
      .map(asText)
      .filter((file) => file !== '')
      .map((file) => path.resolve(directory, file));
  const [includes, services] = [asList(model['include']), entriesOf('services')];
  return {
    composeFiles: resolve([...includes, ...services.map((service) => asObject(service['extends'])['file'])]),
    otherFiles: resolve([
      ...includes.map((include) => asObject(include)['env_file']),
      ...services.flatMap((service) => [service['env_file'], service['label_file']]),
      ...[...entriesOf('secrets'), ...entriesOf('configs')].map((entry) => entry['file']),
    ]),
  };
}

function parseModel(text: string): JsonObject {
  try {
    return asObject(parseDocument(text, { merge: true, logLevel: 'silent' }).toJS());
  } catch {
    return {};
  }
}

/**
 * Returns where Compose copies secrets and configs into the containers of a service, because they come from
 * no file that it could mount.
 */
export function copiedPathsOf(texts: readonly string[], service: string): string[] {
  const models = texts.map(parseModel);
  const pathsOf = (key: 'secrets' | 'configs', directory: string) => {
    const isCopied = (name: string) =>
      models.some((model) =>
        ['environment', 'content'].some((one) => one in asObject(asObject(model[key])[name])),
      );
    return models
      .flatMap((model) => asList(asObject(asObject(model['services'])[service])[key]))
      .map((use) => (typeof use === 'string' ? { source: use } : asObject(use)))
      .filter(({ source }) => isCopied(asText(source)))
      .map(({ source, target }: JsonObject) => path.resolve(directory, asText(target ?? source)));
  };
  return [...new Set([...pathsOf('secrets', '/run/secrets'), ...pathsOf('configs', '/')])];
}
