/** Merges the routes of all containers into one document for Traefik's file provider. Pure functions. */
import { asObject, type JsonObject } from '../../lib/json.js';
import { few, quote } from '../../lib/text.js';
import { type Definition, hasMiddlewares } from './container-routes.js';
import {
  keyOf,
  MAX_CHAIN,
  type Member,
  membersOf,
  Names,
  referencesOf,
  type RoutedContainer,
  withReferences,
} from './names.js';
import { type ReferenceKind, standInFor, standInNames } from './stand-ins.js';
import type { Version } from './versions.js';

export interface MergeProblem {
  readonly object: string;
  readonly problem: string;
  readonly expected: boolean;
}

export interface MergedRoutes {
  /** For Traefik's file. */
  readonly text: string;
  readonly problems: MergeProblem[];
}

/** The result does not depend on the host that computes it, if the containers come in the same order. */
export function mergeRoutes(containers: readonly RoutedContainer[], version: Version): MergedRoutes {
  const members = membersOf(containers);
  const names = new Names(members);
  names.separateVariants();
  const draft = new Draft(version);
  draft.problems.push(...missingServers(members, names));
  for (const variants of names.all()) {
    draft.problems.push(...conflictsOf(variants, names));
    for (const equal of variants) {
      const first = equal.find(({ definition }) => definition.isStandby !== true) ?? equal[0];
      if (!first || (first.definition.kind === 'stores' && variants.length > 1)) continue;
      const settings = refusalFor(first, names, draft) ?? settingsOf(first, equal, names, draft);
      draft.set({ ...first.definition, name: names.finalName(first), settings });
    }
  }
  return { text: draft.text(), problems: draft.problems };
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

  report({ container }: Member, problem: string): void {
    this.problems.push({ object: container.object, problem, expected: false });
  }

  text(): string {
    const objectOf = <T>(map: Map<string, T>, convert: (value: T) => unknown) =>
      Object.fromEntries([...map].map(([name, value]) => [name, convert(value)]));
    return asFile(objectOf(this.#sections, (section) => objectOf(section, Object.fromEntries)));
  }
}

/** The settings for a middleware that Traefik cannot build. Null for any other definition. */
function refusalFor(member: Member, names: Names, draft: Draft): JsonObject | null {
  const { definition } = member;
  if (definition.kind !== 'middlewares') return null;
  if (names.lengthOf(member) > MAX_CHAIN)
    draft.report(
      member,
      `${describe(definition)} refuses all requests, because its chain contains itself, or more than ${String(MAX_CHAIN)} middlewares`,
    );
  else if (Object.keys(definition.settings).length > 0) return null;
  return standInFor(definition.protocol, 'middlewares', draft.version);
}

/** A reference that is unclear gets a stand-in. A router without middlewares needs none: it protects nothing, and Traefik drops it. */
function settingsOf(first: Member, equal: readonly Member[], names: Names, draft: Draft): JsonObject {
  const { definition } = first;
  const settings = withReferences(definition, (kind, name) => {
    const found = names.resolve(first, kind, name);
    if (found.length === 1 && found[0]) return names.finalName(found[0]);
    const cause =
      found.length === 0
        ? 'no running container defines it: start that container, or add @file if it is in a file'
        : `it differs between ${few(found.map((one) => one.container.object))}: give it different names`;
    const problem = `${describe(definition)} does not work, because it needs ${describe({ kind, name })}, and ${cause}`;
    if (name.includes('@')) return name;
    draft.report(first, problem);
    const mayProtect = definition.kind !== 'routers' || hasMiddlewares(definition.settings);
    return mayProtect ? draft.standIn(definition.protocol, kind) : name;
  });
  if (definition.kind !== 'services') return settings;
  const servers = equal.flatMap(({ definition: { server } }) => (server ? [server] : []));
  const distinct = new Map(servers.map((server) => [server['url'] ?? server['address'], server]));
  const balancer = asObject(settings['loadBalancer']);
  const healthCheck = healthCheckOf(balancer['healthCheck'], equal);
  // A container reports it itself if its port is not published.
  if (healthCheck === null && equal.every((member) => member.definition.check?.port !== null)) {
    const problem = `${describe(definition)} has no health check, because its containers publish healthcheck.port at different ports: publish it at the same one, or use the health check of Docker`;
    draft.report(first, problem);
  }
  return {
    ...settings,
    loadBalancer: { ...balancer, healthCheck: healthCheck ?? undefined, servers: [...distinct.values()] },
  };
}

/** Traefik has one port for the health checks of all servers, or else uses that of each server. Null: neither fits. */
function healthCheckOf(given: unknown, equal: readonly Member[]): unknown {
  const checks = equal.flatMap(({ definition: { check } }) => (check ? [check] : []));
  const [port, ...others] = new Set(checks.map((check) => check.port));
  if (port === undefined) return given;
  if (port !== null && others.length === 0) return { ...asObject(given), port };
  if (!checks.every(({ isOfServer }) => isOfServer)) return null;
  // 0 means that of the server, and keeps the group from being empty.
  return { ...asObject(given), port: 0 };
}

/** Reports the services without a server that their own containers have not reported, if requests would go to them. */
function missingServers(members: readonly Member[], names: Names): MergeProblem[] {
  const lacking = members.filter(({ definition }) => definition.unreachable);
  if (lacking.length === 0) return [];
  const variantKeyOf = ({ definition, variant }: Member) => `${keyOf(definition)} ${variant}`;
  const lackingKeys = new Set(lacking.map(variantKeyOf));
  const needed = new Set<string>();
  const redirected = new Set<string>();
  for (const user of members)
    for (const { kind, name } of referencesOf(user.definition))
      for (const key of kind === 'services' ? names.resolve(user, kind, name).map(variantKeyOf) : [])
        if (lackingKeys.has(key)) (names.redirects(user) ? redirected : needed).add(key);
  return lacking.flatMap((member) => {
    const { definition, container } = member;
    const { problem = '', mayBeDummy = false } = definition.unreachable ?? {};
    const key = variantKeyOf(member);
    if (!needed.has(key) && !redirected.has(key)) return [];
    const expected = mayBeDummy && !needed.has(key);
    const scope = expected ? ', so its routers only redirect' : '';
    return [
      {
        object: container.object,
        problem: `the service ${definition.name} has no server${scope}: ${problem}`,
        expected,
      },
    ];
  });
}

const describe = ({ kind, name }: Pick<Definition, 'kind' | 'name'>) =>
  `the ${kind.slice(0, -1)} ${quote(name)}`;

/** Says what became of a name that has several variants. */
function conflictsOf(variants: readonly (readonly Member[])[], names: Names): MergeProblem[] {
  const firsts = variants.flatMap((equal) => equal.slice(0, 1));
  const [first] = firsts;
  if (first && names.isReserved(first)) {
    const { name } = first.definition;
    const problem = `${describe(first.definition)} has the name ${names.finalName(first)}, because a label asks for ${name}@file: remove @file there, or rename one of them`;
    return [{ object: first.container.object, problem, expected: false }];
  }
  if (variants.length < 2) return [];
  const requestsOf = ({ definition: { settings } }: Member) =>
    JSON.stringify([settings['rule'], settings['entryPoints'], settings['priority'], 'tls' in settings]);
  const byRequests = Map.groupBy(firsts, requestsOf);
  return firsts.map((member) => {
    const { definition, container } = member;
    const { object } = container;
    const rival = byRequests.get(requestsOf(member))?.find((other) => other !== member);
    const differs = `${describe(definition)} differs from that of ${rival?.container.object ?? 'another container'}`;
    if (definition.kind === 'stores')
      return { object, problem: `${differs}, so both are left out: make the labels equal`, expected: false };
    if (names.isContested(member))
      return {
        object,
        problem: `${describe(definition)} has another type, or other protection, in another container, so the routers of third containers that use it serve nothing: give it different names`,
        expected: false,
      };
    if (definition.kind === 'routers' && rival)
      return {
        object,
        problem: `${differs}, but has the same rule, so only one of them gets requests: make the labels of their routers, services and middlewares equal`,
        expected: false,
      };
    return { object, problem: `${differs}, so it has the name ${names.finalName(member)}`, expected: true };
  });
}

/**
 * JSON that is also valid YAML, which forbids some characters that JSON allows. Traefik first runs the file as a Go template, so
 * `{{` in a label could read Traefik's environment. Characters beyond 16 bits stay: YAML refuses JSON's escapes for them.
 */
function asFile(document: object): string {
  const escape = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return `${JSON.stringify(document, null, 1).replaceAll(/\{(?=\{)|[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g, escape)}\n`;
}
