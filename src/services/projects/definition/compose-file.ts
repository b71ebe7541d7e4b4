/**
 * Finds what a Compose file names. Compose cannot answer that: its output has the content of `include`,
 * `extends` and `env_file`, but not their paths. And the plugin has no Compose to ask.
 */
import path from 'node:path';
import { asList, asObject, asText, type JsonObject } from '../../../lib/json.js';
import {
  type ComposeMount,
  entriesOf,
  mergeComposeFiles,
  type ModelPath,
  parseComposeFile,
  parseMount,
  without,
} from '../../../docker/compose-model.js';
import { splitPair } from '../../../lib/text.js';
import type { DeclaredMount } from '../model/deployment.js';
import { API_SOCKET_LOGINS } from '../../../docker/compose-names.js';
import { interpolate, type Variables } from './variables.js';

/** Begins the names of volumes in an override file of the plugin, which a user may still have. */
const KEY_PREFIX = 'openebs-';

/** Compose files that are read together. All paths are absolute. */
export interface FileGroup {
  readonly files: readonly string[];
  /** Where their relative paths begin. */
  readonly directory: string;
  /** Without any, Compose reads `.env` in the directory. */
  readonly envFiles: readonly string[];
}

/** What one document of a Compose file names. All paths are absolute. */
export interface References {
  /** The line of its first error. What follows may be missing here. */
  readonly errorLine: number | undefined;
  readonly included: readonly FileGroup[];
  /** The files of `extends`. */
  readonly extended: readonly string[];
  /** From `env_file`, `label_file`, `secrets`, `configs` and `security_opt`. */
  readonly otherFiles: readonly string[];
  /** Those among them without which `compose up` fails. */
  readonly requiredFiles: readonly string[];
  /** From `additional_contexts`. The main context of a build is in its declaration. */
  readonly moreContexts: readonly string[];
  /** The paths that depend on a variable of the user's shell, as the file has them. */
  readonly unknownPaths: readonly string[];
  /** The variables that have neither a value in an env file nor a default. */
  readonly unsetVariables: readonly string[];
  /** Each service, with its profiles. */
  readonly services: ReadonlyMap<string, readonly string[]>;
  /** By service. */
  readonly declarations: ReadonlyMap<string, Declaration>;
  /** The secrets and configs that come from no file, so that Compose copies them: `secrets/NAME`. */
  readonly copiedSources: readonly string[];
  /** Each secret and config that a service gets. */
  readonly grants: readonly Grant[];
}

/** A secret or a config in the containers of a service. */
export interface Grant {
  readonly service: string;
  /** `secrets/NAME` or `configs/NAME`. */
  readonly source: string;
  readonly path: string;
}

/** What one file says about the mounts and the build of a service. */
export interface Declaration {
  /** From `extends`. Without a file, that service is in the same one. */
  readonly base: { readonly file: string | undefined; readonly service: string } | null;
  readonly mounts: readonly Omit<DeclaredMount, 'service'>[];
  /** `isDefault`: it names no context, so that of an earlier file or of its base counts. */
  readonly build: { readonly context: string | undefined; readonly isDefault: boolean } | null;
}

/** A build context in a Git repository, on a server, or in an image. */
const REMOTE = /^([a-z][a-z+-]*:|git@|github\.com\/)/;

/** Where Compose puts secrets and configs, unless their target is absolute. */
const GRANT_DIRECTORIES = { secrets: '/run/secrets', configs: '/' };

/**
 * Returns what the documents of this text name.
 * @param laterTexts the files that override it, whose tags can drop parts of it
 * @throws `invalid_argument` if its aliases, variables or nesting exceed a limit
 */
export function referencesOf(
  text: string,
  directory: string,
  variables: Variables,
  laterTexts: readonly string[],
): References[] {
  const documents = parseComposeFile(text);
  const ofLaterFiles = laterTexts.flatMap(droppedBy);
  return documents.map(({ errorLine, model }, index) => {
    const dropped = [...documents.slice(index + 1).flatMap((later) => later.dropped), ...ofLaterFiles];
    return { ...referencesOfModel(dropped.reduce(without, model), directory, variables), errorLine };
  });
}

function droppedBy(text: string): ModelPath[] {
  try {
    return parseComposeFile(text).flatMap(({ dropped }) => dropped);
  } catch {
    // The reading of that file reports it.
    return [];
  }
}

function referencesOfModel(
  model: JsonObject,
  directory: string,
  variables: Variables,
): Omit<References, 'errorLine'> {
  const unknownPaths: string[] = [];
  const resolve = (values: unknown, base = directory): string[] =>
    [values]
      .flat()
      .map((value) => asText(asObject(value)['path'] ?? value))
      .flatMap((written) => {
        const unset: string[] = [];
        const file = interpolate(written.replace(/^~(?=\/)/, '$$HOME'), variables, (name) =>
          unset.push(name),
        );
        // It names no file of the host, and its URL can have a token.
        if (REMOTE.test(file) || written.includes('://')) return [];
        if (unset.length > 0) unknownPaths.push(written);
        return unset.length > 0 || file === '' ? [] : path.resolve(base, file);
      });
  const services = entriesOf(model, 'services');
  const included = asList(model['include']).flatMap((include): FileGroup[] => {
    const { env_file, path: paths = include, project_directory } = asObject(include);
    const files = resolve(paths);
    const [own = path.dirname(files[0] ?? '/')] = resolve(project_directory);
    return files.length === 0 ? [] : [{ files, directory: own, envFiles: resolve(env_file) }];
  });
  const builds = services.flatMap(([, { build }]) => (build === undefined ? [] : [build]));
  const contextOf = (build: unknown) =>
    resolve(typeof build === 'string' ? build : (asObject(build)['context'] ?? '.'));
  const declare = ({ build, extends: base, volumes }: JsonObject): Declaration => ({
    build:
      build === undefined
        ? null
        : {
            context: contextOf(build)[0],
            isDefault: typeof build !== 'string' && !('context' in asObject(build)),
          },
    base:
      base === undefined
        ? null
        : { file: resolve(asObject(base)['file'])[0], service: asText(asObject(base)['service'] ?? base) },
    mounts: asList(volumes).flatMap((mount) => resolveMount(mount, directory, variables) ?? []),
  });
  return {
    declarations: new Map(services.map(([name, service]) => [name, declare(service)])),
    included,
    extended: services.flatMap(([, service]) => resolve(asObject(service['extends'])['file'])),
    otherFiles: [
      ...services.flatMap(([, { env_file, label_file }]) => [...resolve(env_file), ...resolve(label_file)]),
      ...['secrets', 'configs'].flatMap((key) =>
        entriesOf(model, key).flatMap(([, { file }]) => resolve(file)),
      ),
      ...services.flatMap(([, service]) => resolve(seccompFilesOf(service))),
      // A Dockerfile can be outside of its context.
      ...builds.flatMap((build) =>
        contextOf(build).flatMap((context) =>
          resolve(asObject(build)['dockerfile'], context).filter((file) => !file.startsWith(`${context}/`)),
        ),
      ),
    ],
    requiredFiles: services.flatMap(([, { env_file, profiles }]) =>
      asList(profiles).length > 0
        ? []
        : resolve([env_file].flat().filter((one) => String(asObject(one)['required']) !== 'false')),
    ),
    moreContexts: builds.flatMap((build) => resolve(valuesOf(asObject(build)['additional_contexts']))),
    unknownPaths,
    unsetVariables: [...new Set(unsetVariablesOf(model, variables))],
    services: new Map(services.map(([name, { profiles }]) => [name, asList(profiles).map(asText)])),
    copiedSources: copiedSourcesOf(model),
    grants: services.flatMap(([name, service]) => grantsOf(name, service)),
  };
}

/** Reads a mapping, or a list of `NAME=value`. */
function valuesOf(mapping: unknown): unknown[] {
  return Array.isArray(mapping)
    ? mapping.map((entry) => splitPair(asText(entry))[1])
    : Object.values(asObject(mapping));
}

function seccompFilesOf({ security_opt }: JsonObject): string[] {
  const profiles = asList(security_opt).flatMap(
    (option) => /^seccomp[=:](.*)/.exec(asText(option))?.[1] ?? [],
  );
  return profiles.filter((profile) => !['unconfined', 'builtin'].includes(profile));
}

/** Compose treats the logins like a config with its own content. */
const LOGINS_SOURCE = 'use_api_socket';

function usesApiSocket(service: JsonObject): boolean {
  return (service['use_api_socket'] ?? false) !== false;
}

function copiedSourcesOf(model: JsonObject): string[] {
  const declared = Object.keys(GRANT_DIRECTORIES).flatMap((key) =>
    entriesOf(model, key)
      .filter(([, source]) => 'environment' in source || 'content' in source)
      .map(([name]) => `${key}/${name}`),
  );
  const hasLogins = entriesOf(model, 'services').some(([, service]) => usesApiSocket(service));
  return hasLogins ? [...declared, LOGINS_SOURCE] : declared;
}

function grantsOf(name: string, service: JsonObject): Grant[] {
  const declared = Object.entries(GRANT_DIRECTORIES).flatMap(([key, directory]) =>
    asList(service[key]).map((use) => {
      const { source = use, target } = asObject(use);
      const inContainer = path.resolve(directory, asText(target ?? source));
      return { service: name, source: `${key}/${asText(source)}`, path: inContainer };
    }),
  );
  const logins = { service: name, source: LOGINS_SOURCE, path: API_SOCKET_LOGINS };
  return usesApiSocket(service) ? [...declared, logins] : declared;
}

/** Returns null if a variable of the user's shell decides, and for the mounts that the plugin has added. */
function resolveMount(
  written: unknown,
  directory: string,
  variables: Variables,
): Declaration['mounts'][number] | null {
  const unset: string[] = [];
  const fill = (text: string) =>
    interpolate(text.replace(/^~(?=\/)/, '$$HOME'), variables, (name) => unset.push(name));
  const { isPath, isReadOnly, source, target } = parseMount(written, fill);
  if (unset.length > 0 || target === '' || source.startsWith(KEY_PREFIX)) return null;
  return {
    source: isPath ? path.resolve(directory, source) : source,
    target: path.resolve('/', target),
    isReadOnly,
  };
}

function unsetVariablesOf(value: unknown, variables: Variables): string[] {
  if (typeof value === 'object' && value !== null)
    return Object.values(value).flatMap((one) => unsetVariablesOf(one, variables));
  const unset: string[] = [];
  interpolate(asText(value), variables, (name) => unset.push(name));
  return unset;
}

/** The texts of a service that its containers show again, before Compose has replaced their variables. */
export interface WrittenService {
  /** Empty if it has none. */
  readonly image: string;
  readonly environment: ReadonlyMap<string, string>;
  /** The names in `environment` that have no value. Compose takes it from the variable with that name. */
  readonly passedOn: readonly string[];
  readonly labels: ReadonlyMap<string, string>;
  /** In the short syntax. A later one replaces an earlier one with the same target. */
  readonly mounts: readonly string[];
}

/** Returns them by service. A later text overrides an earlier one. */
export function writtenServicesOf(texts: readonly string[]): Map<string, WrittenService> {
  const services = entriesOf(mergeComposeFiles(texts).model, 'services');
  return new Map(services.map(([name, service]) => [name, writtenServiceOf(service)]));
}

function writtenServiceOf({ environment, image, labels, volumes }: JsonObject): WrittenService {
  const withValues = (mapping: unknown) => {
    const pairs = Object.entries(asObject(mapping)).filter(([, value]) => value !== null);
    return new Map(pairs.map(([name, value]) => [name, asText(value)]));
  };
  const inShortSyntax = ({ source, target }: ComposeMount) => `${source}:${target}`;
  return {
    image: asText(image),
    environment: withValues(environment),
    passedOn: Object.entries(asObject(environment)).flatMap(([name, value]) => (value === null ? name : [])),
    labels: withValues(labels),
    mounts: asList(volumes).map((mount) => asText(mount) || inShortSyntax(parseMount(mount))),
  };
}
