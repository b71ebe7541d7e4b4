/**
 * Merges the routes of all containers into one document for Traefik's file provider. Pure functions.
 *
 * Several containers can define a router, service or middleware with the same name. Each of these definitions
 * is a member of that name, and equal members form a variant (names.ts). Each variant becomes one entry of
 * the document.
 */
import { asObject, type JsonObject } from '../../lib/json.js';
import { few } from '../../lib/text.js';
import { type Definition, hasMiddlewares } from './container-routes.js';
import {
  MAX_CHAIN,
  type VariantMember,
  variantMembersOf,
  Names,
  type RoutedContainer,
  withReferences,
} from './names.js';
import { type ReferenceKind, standInFor, standInNames } from './stand-ins.js';
import type { Version } from './versions.js';
import { conflictsOf, describe, type MergeProblem, missingServers } from './merge-problems.js';

/** The routes of all containers, and the problems that the merge has found. */
export interface MergedRoutes {
  /** For Traefik's file. */
  readonly text: string;
  readonly problems: MergeProblem[];
}

/**
 * Builds the document, and lists what does not work. All hosts get the same result, if the containers come in
 * the same order.
 */
export function mergeRoutes(containers: readonly RoutedContainer[], version: Version): MergedRoutes {
  const members = variantMembersOf(containers);
  const names = new Names(members);
  names.separateVariants();
  const draft = new Draft(version);
  draft.problems.push(...missingServers(members, names));
  for (const variants of names.all()) {
    draft.problems.push(...conflictsOf(variants, names));
    // Traefik finds a TLS store by its name, so the variants of a store cannot get other names. All of them
    // are left out.
    const isContestedStore = variants.length > 1 && variants[0]?.[0]?.definition.kind === 'stores';
    if (!isContestedStore) for (const variant of variants) addVariant(variant, names, draft);
  }
  return { text: draft.text(), problems: draft.problems };
}

/**
 * Adds one entry for the members of a variant. Its settings come from a member whose container serves, if
 * there is one.
 */
function addVariant(variant: readonly VariantMember[], names: Names, draft: Draft): void {
  const chosen = variant.find(({ definition }) => definition.isStandby !== true) ?? variant[0];
  if (!chosen) return;
  const resolved = refusalFor(chosen, names, draft) ?? resolveReferences(chosen, names, draft);
  const settings =
    chosen.definition.kind === 'services' ? withServers(resolved, chosen, variant, draft) : resolved;
  draft.set({ ...chosen.definition, name: names.finalName(chosen), settings });
}

/** The document while it is put together. */
class Draft {
  readonly problems: MergeProblem[] = [];
  readonly version: Version;
  /** By protocol, kind and name. */
  readonly #sections = new Map<string, Map<string, Map<string, JsonObject>>>();

  constructor(version: Version) {
    this.version = version;
  }

  set({ protocol, kind, name, settings }: Definition): void {
    const section = this.#sections.get(protocol) ?? new Map<string, Map<string, JsonObject>>();
    const entries = section.get(kind) ?? new Map<string, JsonObject>();
    this.#sections.set(protocol, section.set(kind, entries.set(name, settings)));
  }

  /** Adds the stand-in, and returns its name. */
  standIn(protocol: Definition['protocol'], kind: ReferenceKind): string {
    const name = standInNames[kind];
    this.set({ protocol, kind, name, settings: standInFor(protocol, kind, this.version) });
    return name;
  }

  report({ container }: VariantMember, problem: string): void {
    this.problems.push({ object: container.object, problem, expected: false });
  }

  text(): string {
    return asFile(toObject(this.#sections));
  }
}

/** Converts nested maps to nested objects. */
function toObject(map: ReadonlyMap<string, unknown>): object {
  const convert = (value: unknown) => (value instanceof Map ? toObject(value) : value);
  return Object.fromEntries([...map].map(([name, value]) => [name, convert(value)]));
}

/**
 * Replaces a middleware that Traefik cannot build with one that refuses all requests. Returns null for all
 * other definitions. Traefik cannot build a middleware without settings, or a chain that is too long.
 */
function refusalFor(member: VariantMember, names: Names, draft: Draft): JsonObject | null {
  const { definition } = member;
  if (definition.kind !== 'middlewares') return null;
  const isTooLong = names.lengthOf(member) > MAX_CHAIN;
  const isEmpty = Object.keys(definition.settings).length === 0;
  if (isTooLong)
    draft.report(
      member,
      `${describe(definition)} refuses all requests, because its chain contains itself, or more than ${String(MAX_CHAIN)} middlewares`,
    );
  return isTooLong || isEmpty ? standInFor(definition.protocol, 'middlewares', draft.version) : null;
}

/**
 * Returns the member's settings, in which each reference has its final name. A missing or ambiguous one gets
 * a stand-in.
 */
function resolveReferences(member: VariantMember, names: Names, draft: Draft): JsonObject {
  const { definition } = member;
  return withReferences(definition, (kind, name) => {
    const found = names.resolve(member, kind, name);
    if (found.length === 1 && found[0]) return names.finalName(found[0]);
    // A name such as `auth@file` belongs to another provider, so only Traefik can resolve it.
    if (name.includes('@')) return name;
    const cause =
      found.length === 0
        ? 'no running container defines it: start that container, or add @file if it is in a file'
        : `it differs between ${few(found.map((one) => one.container.object))}: give it different names`;
    draft.report(
      member,
      `${describe(definition)} does not work, because it needs ${describe({ kind, name })}, and ${cause}`,
    );
    // A router without middlewares protects nothing, so Traefik may drop it.
    const mayProtect = definition.kind !== 'routers' || hasMiddlewares(definition.settings);
    return mayProtect ? draft.standIn(definition.protocol, kind) : name;
  });
}

/**
 * Adds the servers of all members of a variant to the settings of their service, with a health check that
 * fits all of them.
 */
function withServers(
  settings: JsonObject,
  chosen: VariantMember,
  variant: readonly VariantMember[],
  draft: Draft,
): JsonObject {
  const servers = variant.flatMap(({ definition: { server } }) => (server ? [server] : []));
  const distinct = new Map(servers.map((server) => [server['url'] ?? server['address'], server]));
  const balancer = asObject(settings['loadBalancer']);
  const healthCheck = healthCheckOf(balancer['healthCheck'], variant);
  // If a container does not publish the port at all, container-routes.ts has reported that already.
  if (healthCheck === null && variant.every((member) => member.definition.check?.port !== null)) {
    const problem = `${describe(chosen.definition)} has no health check, because its containers publish healthcheck.port at different ports: publish it at the same one, or use the health check of Docker`;
    draft.report(chosen, problem);
  }
  return {
    ...settings,
    loadBalancer: { ...balancer, healthCheck: healthCheck ?? undefined, servers: [...distinct.values()] },
  };
}

/**
 * Sets the published port in the health check of a service. Traefik checks all servers at one port, or each
 * at its own serving port. Returns null if neither fits the containers.
 */
function healthCheckOf(given: unknown, variant: readonly VariantMember[]): unknown {
  const checks = variant.flatMap(({ definition: { check } }) => (check ? [check] : []));
  const [port, ...otherPorts] = new Set(checks.map((check) => check.port));
  if (port === undefined) return given;
  if (port !== null && otherPorts.length === 0) return { ...asObject(given), port };
  if (!checks.every(({ isOfServer }) => isOfServer)) return null;
  // For Traefik, port 0 means the port of each server. Without any port, the health check could have no
  // settings at all.
  return { ...asObject(given), port: 0 };
}

/**
 * Returns the document as JSON that is also valid YAML, which forbids some characters that JSON allows.
 * Traefik first runs the file as a Go template, so `{{` in a label could read Traefik's environment.
 * Characters beyond 16 bits stay: YAML refuses JSON's escapes for them.
 */
function asFile(document: object): string {
  const escape = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return `${JSON.stringify(document, null, 1).replaceAll(/\{(?=\{)|[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g, escape)}\n`;
}
