/**
 * The contract of policies, built-in or written by users: for each kind of object, a function that returns
 * keys and values.
 */
import type { z } from 'zod';
import { imageIdOf, type Inspected, type ObjectKind } from '../../docker/objects.js';
import { AppError } from '../../errors.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { splitPair } from '../../lib/text.js';
import { keys } from '../../cluster/state/keys.js';
import { mergeRules } from '../../cluster/state/container-records.js';
import { CONSUL_SCHEME, serviceIdOf } from '../backends/backend.js';
import type { MergeRule } from '../backends/common.js';

/** An instance of a policy: the policy with a configuration. */
export interface Policy {
  /** `POLICY/INSTANCE`, for example `skydns/kontena-local`. */
  readonly name: string;
  readonly merge: MergeRule;
  /** True: the policy also replaces keys that other programs have written. */
  readonly overwrite: boolean;
  readonly kinds: ReadonlySet<ObjectKind>;
  /** Limit for the keys of one object; missing: no limit. */
  readonly maxKeys?: number;
  /**
   * Returns the policy's result for an object; `keysOf` checks it.
   * @throws AppError `invalid_argument` if the policy fails.
   */
  run(subject: Subject, remarks?: Remarks): Promise<unknown>;
  /** What the instance was created from. */
  readonly origin?: { readonly definition: PolicyDefinition; readonly config: unknown };
}

/** What a built-in policy says about an object, besides its keys. */
export interface Remarks {
  /** Why something is not registered although the user probably wants it: cause and remedy. */
  problem(text: string): void;
  /** Why something is not registered, if that is how it should be: the container is paused, for example. */
  expected(text: string): void;
  /**
   * Sets a fallback for a key that several replicas may want. The oldest container gets the key.
   * @param other returns the key and the value for each of the other containers
   * @param isFinal if true, the first container to register gets the key, and no container changes its key
   * while it is registered
   */
  ifTaken(key: string, other: () => readonly [key: string, value: unknown], isFinal?: boolean): void;
}

const ignored: Remarks = { problem: () => undefined, expected: () => undefined, ifTaken: () => undefined };

/** True if a policy's export `merge` names a known rule. */
export const isMergeRule = (value: unknown): value is MergeRule => mergeRules.some((rule) => rule === value);

const MAX_KEY_CHARS = 1024;
/** etcd accepts requests of up to 1.5 MiB, and one transaction has many values. */
const MAX_VALUE_CHARS = 65_536;
/**
 * Policies may write only to these prefixes below `keys.root`. All others contain the plugin's own records.
 */
const WRITABLE = [keys.objects, keys.services, keys.vsms, keys.routes];

/**
 * Checks a policy's result, and returns it as keys with values. Text is stored as it is, and other values as
 * JSON. A key whose value is null is left out.
 * @throws AppError `invalid_argument` that names what is not allowed
 */
export function keysOf(result: unknown, maxKeys = Infinity): ReadonlyMap<string, string> {
  if (result === null || result === undefined) return new Map();
  if (typeof result !== 'object' || Array.isArray(result)) {
    const found = Array.isArray(result) ? 'a list' : `a ${typeof result}`;
    throw invalidArgument(
      `the policy returns ${found}: it must return an object of keys and values, or null`,
    );
  }
  const entries = Object.entries(result).filter(([, value]) => value !== null && value !== undefined);
  if (entries.length > maxKeys)
    throw invalidArgument(
      `the policy returns ${String(entries.length)} keys for one object; the limit is ${String(maxKeys)}`,
    );
  return new Map(entries.map(([key, value]) => [checkKey(key), toValue(key, value)]));
}

function checkKey(key: string): string {
  const shown = JSON.stringify(key.slice(0, 100));
  if (key.startsWith(CONSUL_SCHEME)) {
    if (serviceIdOf(key) !== null) return key;
    throw invalidArgument(
      `the key ${shown} is not of the form consul:/ID; the ID may have up to 256 of the characters A-Z a-z 0-9 _ . : -`,
    );
  }
  // Traefik reads only keys without a leading slash. A colon there is a mistyped scheme.
  if (!/^(\/[^/]+|[^/:]+)\/./s.test(key))
    throw invalidArgument(`the key ${shown} is not of the form /PREFIX/NAME, PREFIX/NAME or consul:/ID`);
  if (key.length > MAX_KEY_CHARS)
    throw invalidArgument(
      `the key ${shown} has ${String(key.length)} characters; the limit is ${String(MAX_KEY_CHARS)}`,
    );
  if (/[\p{Cc}\p{Cs}]/u.test(key))
    throw invalidArgument(`the key ${shown} contains control characters or an incomplete Unicode character`);
  if (
    key.startsWith(keys.root) &&
    !WRITABLE.some((prefix) => key.startsWith(prefix) && key.length > prefix.length)
  )
    throw invalidArgument(
      `the key ${shown} is reserved: below ${keys.root}, policies may write only to ${WRITABLE.join(' or ')}`,
    );
  return key;
}

function toValue(key: string, value: unknown): string {
  const text = typeof value === 'string' ? value : JSON.stringify(value);
  if (typeof text !== 'string')
    throw invalidArgument(`the value of ${key} is a ${typeof value}, which cannot be written as JSON`);
  if (/\p{Cs}/u.test(text))
    throw invalidArgument(`the value of ${key} contains an incomplete Unicode character`);
  if (text.length > MAX_VALUE_CHARS)
    throw invalidArgument(
      `the value of ${key} has ${String(text.length)} characters; the limit is ${String(MAX_VALUE_CHARS)}`,
    );
  return text;
}

/** The error for a mistake in a policy, its configuration or its input, which no retry can fix. */
export function invalidArgument(text: string): AppError {
  return new AppError('invalid_argument', text);
}

/**
 * The input of a policy: the engine's inspection of an object, and the fields that most policies need, in the
 * same form for all engine versions. Policies of users depend on these names: docs/registrator.md.
 */
export interface Subject {
  readonly kind: ObjectKind;
  readonly id: string;
  /** A container's name has no leading slash. An image's name is its first tag, or else its ID. */
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly node: NodeOfSubject;
  readonly container?: ContainerOfSubject;
  /** The engine's inspection, unchanged. */
  readonly inspect: Inspected;
}

/** What a policy learns about this host. */
export interface NodeOfSubject {
  readonly id: string;
  readonly hostname: string;
  /** The address that other hosts reach; empty while the host has none. */
  readonly address: string;
}

/** What a policy learns about a container, in a simpler form than Docker's inspection. */
export interface ContainerOfSubject {
  readonly hostname: string;
  /** The name or the ID by which the container was started. */
  readonly image: string;
  /** `image`, but for an ID the image's first tag. Empty if it has none. */
  readonly imageName: string;
  readonly env: Readonly<Record<string, string>>;
  readonly running: boolean;
  readonly paused: boolean;
  /** The container got its stop signal and has not exited yet. */
  readonly stopping: boolean;
  /** none: the container has no health check. */
  readonly health: 'none' | 'starting' | 'healthy' | 'unhealthy';
  /** By name, sorted. Networks on which the container has no address are left out. */
  readonly networks: Readonly<
    Record<string, { readonly ip: string; readonly ip6: string; readonly aliases: readonly string[] }>
  >;
  readonly hostNetwork: boolean;
  readonly ports: readonly PortOfSubject[];
}

/** One port of a container. */
export interface PortOfSubject {
  readonly port: number;
  readonly protocol: string;
  /** Addresses and ports of the host; empty: the port is exposed but not published. */
  readonly published: readonly { readonly ip: string; readonly port: number }[];
}

/** Builds the argument that policies get for an object, from its inspection. */
export function policySubjectOf(
  kind: ObjectKind,
  id: string,
  inspect: Inspected,
  node: NodeOfSubject,
): Subject {
  const common = { kind, id, name: nameOf(kind, id, inspect), labels: labelsOf(inspect), node, inspect };
  return kind === 'container' ? { ...common, container: containerOf(inspect) } : common;
}

function at(value: unknown, ...path: readonly string[]): unknown {
  return path.reduce<unknown>((found, name) => asObject(found)[name], value);
}

function asList(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

function nameOf(kind: ObjectKind, id: string, inspect: Inspected): string {
  if (kind === 'image') return asText(asList(inspect['RepoTags'])[0]) || id;
  const name =
    asText(inspect['Name']) ||
    asText(at(inspect, 'Spec', 'Name')) ||
    asText(at(inspect, 'Description', 'Hostname'));
  return name.replace(/^\//, '') || id;
}

function labelsOf(inspect: Inspected): Record<string, string> {
  const found = [at(inspect, 'Config', 'Labels'), inspect['Labels'], at(inspect, 'Spec', 'Labels')];
  // Object.fromEntries instead of assignments, because a label may have the name __proto__.
  return Object.fromEntries(
    found.flatMap((labels) => Object.entries(asObject(labels)).map(([name, value]) => [name, asText(value)])),
  );
}

function containerOf(inspect: Inspected): ContainerOfSubject {
  const health = asText(at(inspect, 'State', 'Health', 'Status'));
  const image = asText(at(inspect, 'Config', 'Image'));
  return {
    hostname: asText(at(inspect, 'Config', 'Hostname')),
    image,
    imageName:
      imageIdOf(inspect) === null ? image : (asList(inspect['ImageTags']).map(asText).toSorted()[0] ?? ''),
    // If a variable is set twice, the last value counts, as for the program in the container.
    env: Object.fromEntries(asList(at(inspect, 'Config', 'Env')).map((item) => splitPair(asText(item)))),
    // The engine reports both as true while it waits to restart a failed container.
    running: at(inspect, 'State', 'Running') === true && at(inspect, 'State', 'Restarting') !== true,
    paused: at(inspect, 'State', 'Paused') === true,
    stopping: at(inspect, 'State', 'Stopping') === true,
    health: health === 'starting' || health === 'healthy' || health === 'unhealthy' ? health : 'none',
    networks: networksOf(asObject(at(inspect, 'NetworkSettings', 'Networks'))),
    hostNetwork: at(inspect, 'HostConfig', 'NetworkMode') === 'host',
    ports: portsOf(inspect),
  };
}

function networksOf(networks: JsonObject): ContainerOfSubject['networks'] {
  return Object.fromEntries(
    Object.entries(networks)
      .map(([name, network]): [string, ContainerOfSubject['networks'][string]] => [
        name,
        {
          ip: asText(at(network, 'IPAddress')),
          ip6: asText(at(network, 'GlobalIPv6Address')),
          aliases: asList(at(network, 'Aliases')).map(asText),
        },
      ])
      .filter(([, { ip, ip6 }]) => ip !== '' || ip6 !== '')
      .toSorted(([a], [b]) => (a < b ? -1 : 1)),
  );
}

function portsOf(inspect: Inspected): PortOfSubject[] {
  const published = asObject(at(inspect, 'NetworkSettings', 'Ports'));
  const exposed = Object.keys(asObject(at(inspect, 'Config', 'ExposedPorts')));
  return [...new Set([...exposed, ...Object.keys(published)])]
    .map((name) => {
      const [port = '', protocol = 'tcp'] = name.split('/');
      const bindings = asList(published[name]).map((binding) => ({
        ip: asText(at(binding, 'HostIp')),
        port: Number(asText(at(binding, 'HostPort'))),
      }));
      return { port: Number(port), protocol, published: bindings.filter((binding) => binding.port > 0) };
    })
    .toSorted((a, b) => a.port - b.port || (a.protocol < b.protocol ? -1 : 1));
}

/**
 * A method type, so that a function for one type of configuration is also one for any: `createInstance`
 * checks the value.
 */
type PolicyFunction<Config> = {
  call(subject: Subject, config: Config, remarks: Remarks, instance: string): unknown;
}['call'];

/** A policy, from which instances with different configurations are created. */
export interface PolicyDefinition<Config = unknown> {
  readonly name: string;
  readonly config: z.ZodType<Config>;
  /** False: one instance of the policy runs without a configuration file. */
  readonly takesConfig?: boolean;
  /**
   * The options that let commands run on this host. Shared state cannot turn them on, because other hosts
   * write it.
   */
  readonly localOptions?: readonly string[];
  readonly merge?: MergeRule;
  readonly overwrite?: boolean;
  readonly maxKeys?: number;
  /** Pure functions: the same object gives the same keys, on every host and at any time. */
  readonly functions: Readonly<Partial<Record<ObjectKind, PolicyFunction<Config>>>>;
}

/**
 * Checks a configuration, and binds the functions of the policy to it.
 * @throws AppError `invalid_argument` for an invalid configuration
 */
export function createInstance(definition: PolicyDefinition, instance: string, config: unknown): Policy {
  const { name, functions, merge = 'min', overwrite = false, maxKeys = Infinity } = definition;
  const parsed = definition.config.safeParse(config);
  if (!parsed.success)
    throw invalidArgument(
      `the configuration ${instance} of policy ${name} is invalid: ${issuesOf(parsed.error)}`,
    );
  const kinds = new Set(Object.keys(functions) as ObjectKind[]);
  const run = (subject: Subject, remarks = ignored) =>
    Promise.resolve(functions[subject.kind]?.(subject, parsed.data, remarks, instance));
  const origin = { definition, config: parsed.data };
  return { name: `${name}/${instance}`, merge, overwrite, kinds, maxKeys, run, origin };
}

/** All problems of a configuration, each with the name of its option. */
function issuesOf(error: z.ZodError): string {
  return error.issues
    .map(({ path, message }) => (path.length === 0 ? message : `${path.join('.')}: ${message}`))
    .join('; ');
}
