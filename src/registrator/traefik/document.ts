/**
 * Merges the routes of all containers into one document for Traefik's file provider. Pure functions.
 *
 * Definitions with the same name become one if they are equal, and the servers of such a service add up. Otherwise each variant
 * gets its own name, `web-3f9a01c2`. Definitions are equal only if all that they refer to is equal too. Services also differ if
 * different routers lead to them: one Compose file with Host(`logs.${HOSTNAME}`) must not mix the hosts.
 */
import { hash } from 'node:crypto';
import { asObject, asText, type JsonObject, withSortedFields } from '../../lib/json.js';
import { few, quote } from '../../lib/text.js';
import { type Definition, withoutProvider } from './container-routes.js';

export interface RoutedContainer {
  /** `container web on host1`, for problems. */
  readonly object: string;
  /** ID of its host. */
  readonly node: string;
  readonly definitions: readonly Definition[];
}

export interface MergeProblem {
  readonly object: string;
  readonly problem: string;
  readonly expected: boolean;
}

/** One container's definition of a name. */
interface Member {
  readonly container: RoutedContainer;
  readonly definition: Definition;
  /** Equal for members of one name that become one definition. */
  variant: string;
  /** Its container's members, by `keyOf`. */
  readonly siblings: ReadonlyMap<string, Member>;
}

/** Traefik needs minutes for a few chains that each name the next one twice. */
const MAX_CHAIN = 200;

const keyOf = ({ protocol, kind, name }: Pick<Definition, 'protocol' | 'kind' | 'name'>) =>
  `${protocol} ${kind} ${name}`;
const digestOf = (value: unknown) => hash('sha1', JSON.stringify(value));

/** Most definitions stay the same from one document to the next. */
const firstVariants = new WeakMap<Definition, string>();

function firstVariantOf(definition: Definition, node: string): string {
  // Equal labels on another host may belong to a login with other users.
  const compared = () =>
    definition.identity ? [definition.identity, node] : withReferences(definition, (_kind, name) => name);
  const variant = firstVariants.get(definition) ?? digestOf(withSortedFields(compared()));
  firstVariants.set(definition, variant);
  return variant;
}

/** The result does not depend on the host that computes it, if the containers come in the same order. */
export function mergeRoutes(containers: readonly RoutedContainer[]): {
  text: string;
  problems: MergeProblem[];
} {
  const members = containers.flatMap((container) => {
    const siblings = new Map<string, Member>();
    for (const definition of container.definitions)
      siblings.set(keyOf(definition), {
        container,
        definition,
        variant: firstVariantOf(definition, container.node),
        siblings,
      });
    return [...siblings.values()];
  });
  const names = new Names(members);
  names.separateVariants();
  const sections = new Map<string, Map<string, [string, unknown][]>>();
  const problems = missingServers(members, names);
  for (const variants of names.all()) {
    problems.push(...conflictsOf(variants, names));
    for (const equal of variants) {
      const first = equal.find(({ definition }) => definition.isStandby !== true) ?? equal[0];
      if (!first || (first.definition.kind === 'stores' && variants.length > 1)) continue;
      if (names.lengthOf(first) > MAX_CHAIN) {
        const problem = `${describe(first.definition)} is left out, because its chain contains itself, or more than ${String(MAX_CHAIN)} middlewares`;
        problems.push({ object: first.container.object, problem, expected: false });
        continue;
      }
      const { protocol, kind } = first.definition;
      const section = sections.get(protocol) ?? new Map<string, [string, unknown][]>();
      const entries = section.get(kind) ?? [];
      entries.push([names.finalName(first), settingsOf(first, equal, names, problems)]);
      sections.set(protocol, section.set(kind, entries));
    }
  }
  const objectOf = <T>(map: Map<string, T>, convert: (value: T) => unknown) =>
    Object.fromEntries([...map].map(([name, value]) => [name, convert(value)]));
  return { text: asFile(objectOf(sections, (section) => objectOf(section, Object.fromEntries))), problems };
}

/** The members of each name, and what references mean. */
class Names {
  readonly #members: ReadonlyMap<string, readonly Member[]>;
  /** Names that labels use with `@file`: they belong to another file of the user, which Traefik merges with ours. */
  readonly #reserved = new Set<string>();
  /** By name, and by name and host: one member of each variant. */
  readonly #choices = new Map<string, Map<string, readonly Member[]>>();
  /** By name: the names that may have to be separated when its variants change. */
  readonly #dependents = new Map<string, Set<string>>();
  readonly #lengths = new Map<Member, number>();

  constructor(members: readonly Member[]) {
    this.#members = Map.groupBy(members, ({ definition }) => keyOf(definition));
    const depend = (dependent: string, on: string) =>
      this.#dependents.set(on, (this.#dependents.get(on) ?? new Set([on])).add(dependent));
    for (const { definition } of members)
      for (const { kind, name } of referencesOf(definition)) {
        const [from, to] = [keyOf(definition), keyOf({ protocol: definition.protocol, kind, name })];
        depend(from, to);
        if (kind === 'services') depend(to, from);
        if (name.endsWith('@file')) this.#reserved.add(to.slice(0, -'@file'.length));
      }
  }

  isReserved({ definition }: Member): boolean {
    return this.#reserved.has(keyOf(definition));
  }

  /** For each name its variants, each with its members. */
  all(): Member[][][] {
    return [...this.#members.values()].map(byVariant);
  }

  /** A difference can cause another one in what refers to it, so this repeats until nothing changes. */
  separateVariants(): void {
    const due = new Set(this.#members.keys());
    for (const key of due) {
      due.delete(key);
      const members = this.#members.get(key) ?? [];
      const changes = (members.length > 1 ? byVariant(members) : []).flatMap((equal) => {
        const byReferences = Map.groupBy(equal, (member) => this.#referencedVariants(member));
        const groups = byReferences.size > 1 ? byReferences : byRouters(equal);
        return groups.size > 1 ? [...groups] : [];
      });
      for (const [difference, group] of changes)
        for (const member of group) member.variant = digestOf([member.variant, difference]);
      if (changes.length === 0) continue;
      this.#choices.delete(key);
      for (const dependent of this.#dependents.get(key) ?? [key]) due.add(dependent);
    }
  }

  /** What a reference can mean, one member of each variant: that of the same container, else of its host, else of any host. */
  resolve(from: Member, kind: Definition['kind'], name: string): readonly Member[] {
    const key = keyOf({ protocol: from.definition.protocol, kind, name });
    const own = from.siblings.get(key);
    if (own) return [own];
    const near = this.#variantsOf(key, from.container.node);
    return near.length > 0 ? near : this.#variantsOf(key);
  }

  /** How many middlewares a chain stands for, itself included. 1 for any other definition. */
  lengthOf(member: Member, depth = 0): number {
    if (!('chain' in member.definition.settings)) return 1;
    const known = depth > MAX_CHAIN ? Infinity : this.#lengths.get(member);
    if (known !== undefined) return known;
    // If the chain contains itself, that call finds this.
    this.#lengths.set(member, Infinity);
    const parts = referencesOf(member.definition).flatMap(({ kind, name }) =>
      this.resolve(member, kind, name).slice(0, 1),
    );
    const length = parts.reduce((sum, part) => sum + this.lengthOf(part, depth + 1), 1);
    this.#lengths.set(member, length);
    return length;
  }

  /** True for a middleware that redirects, and for a chain or a router that has one. */
  redirects(member: Member): boolean {
    const { settings } = member.definition;
    if ('redirectScheme' in settings || 'redirectRegex' in settings) return true;
    if (this.lengthOf(member) > MAX_CHAIN) return false;
    return referencesOf(member.definition).some(({ kind, name }) => {
      const [middleware] = kind === 'middlewares' ? this.resolve(member, kind, name) : [];
      return middleware !== undefined && this.redirects(middleware);
    });
  }

  finalName({ definition, variant }: Member): string {
    const key = keyOf(definition);
    const isAlone = this.#variantsOf(key).length === 1 && !this.#reserved.has(key);
    return isAlone ? definition.name : `${definition.name}-${variant.slice(0, 8)}`;
  }

  #variantsOf(key: string, node?: string): readonly Member[] {
    const choices = this.#choices.get(key) ?? new Map<string, readonly Member[]>();
    const known = choices.get(node ?? '');
    if (known) return known;
    const members = (this.#members.get(key) ?? []).filter(
      ({ container }) => (node ?? container.node) === container.node,
    );
    const found = byVariant(members).flatMap((equal) => equal.slice(0, 1));
    this.#choices.set(key, choices.set(node ?? '', found));
    return found;
  }

  #referencedVariants(member: Member): string {
    const meanings = referencesOf(member.definition).map(({ kind, name }) =>
      this.resolve(member, kind, name),
    );
    return meanings.map((found) => (found.length === 1 ? found[0]?.variant : '')).join();
  }
}

function byVariant(members: readonly Member[]): Member[][] {
  return [...Map.groupBy(members, ({ variant }) => variant).values()];
}

/** The routers of its own container that lead to a service. */
function routersOf({ definition, siblings }: Member): Member[] {
  return [...siblings.values()].filter(
    ({ definition: { protocol, kind, settings, isIncidental } }) =>
      kind === 'routers' &&
      protocol === definition.protocol &&
      settings['service'] === definition.name &&
      !isIncidental,
  );
}

/**
 * Groups services with equal settings by their routers. Services with different routers stay together in two cases: on one host,
 * as for the Docker provider, unless two different routers have the same name; and if only one group has routers at all.
 */
function byRouters(equal: readonly Member[]): Map<string, Member[]> {
  if (equal.length < 2 || equal[0]?.definition.kind !== 'services') return new Map();
  const alike = Map.groupBy(equal, (service) =>
    [...new Set(routersOf(service).map(({ variant }) => variant))].toSorted().join(),
  );
  if (alike.size - Number(alike.has('')) < 2) return new Map();
  const groups: { key: string; members: Member[]; nodes: Set<string>; routers: Map<string, string> }[] = [];
  // Those without routers come last, so that they join no two groups.
  for (const [key, members] of [...alike].toSorted(([a], [b]) => (a < b ? 1 : -1))) {
    const nodes = [...new Set(members.map(({ container }) => container.node))];
    const routers = members.flatMap(routersOf);
    const fitting = groups.find(
      (group) =>
        nodes.some((node) => group.nodes.has(node)) &&
        routers.every(
          ({ definition, variant }) => (group.routers.get(definition.name) ?? variant) === variant,
        ),
    );
    const group: (typeof groups)[number] = fitting ?? {
      key,
      members: [],
      nodes: new Set(),
      routers: new Map(),
    };
    if (!fitting) groups.push(group);
    group.members.push(...members);
    for (const node of nodes) group.nodes.add(node);
    for (const { definition, variant } of routers) group.routers.set(definition.name, variant);
  }
  return new Map(groups.map(({ key, members }) => [key, members]));
}

type Replace = (kind: 'services' | 'middlewares', name: string) => string;

/** The settings, with each name of a service or middleware replaced. */
function withReferences({ settings }: Definition, replace: Replace): JsonObject {
  const within = (object: JsonObject): JsonObject => {
    const { service, middlewares } = object;
    const one = (kind: Parameters<Replace>[0], name: unknown) => replace(kind, withoutProvider(asText(name)));
    return {
      ...object,
      ...(service !== undefined && { service: one('services', service) }),
      ...(Array.isArray(middlewares) && { middlewares: middlewares.map((name) => one('middlewares', name)) }),
    };
  };
  const nested = ['chain', 'errors'].filter((type) => type in settings);
  return {
    ...within(settings),
    ...Object.fromEntries(nested.map((type) => [type, within(asObject(settings[type]))])),
  };
}

interface Reference {
  readonly kind: Parameters<Replace>[0];
  readonly name: string;
}

const references = new WeakMap<Definition, readonly Reference[]>();

function referencesOf(definition: Definition): readonly Reference[] {
  const known = references.get(definition);
  if (known) return known;
  const found: Reference[] = [];
  withReferences(definition, (kind, name) => String(found.push({ kind, name })));
  references.set(definition, found);
  return found;
}

/** A reference that is unclear keeps a name that the document does not have. Then Traefik serves nothing that depends on it. */
function settingsOf(
  first: Member,
  equal: readonly Member[],
  names: Names,
  problems: MergeProblem[],
): JsonObject {
  const { definition, container } = first;
  const settings = withReferences(definition, (kind, name) => {
    const found = names.resolve(first, kind, name);
    if (found.length === 1 && found[0]) return names.finalName(found[0]);
    const cause =
      found.length === 0
        ? 'no running container defines it: start that container, or add @file if it is in a file'
        : `it differs between ${few(found.map((one) => one.container.object))}: give it different names`;
    const problem = `${describe(definition)} does not work, because it needs ${describe({ kind, name })}, and ${cause}`;
    if (!name.includes('@')) problems.push({ object: container.object, problem, expected: false });
    return name;
  });
  if (definition.kind !== 'services') return settings;
  const servers = equal.flatMap(({ definition: { server } }) => (server ? [server] : []));
  const distinct = new Map(servers.map((server) => [server['url'] ?? server['address'], server]));
  const balancer = asObject(settings['loadBalancer']);
  const healthCheck = healthCheckOf(balancer['healthCheck'], equal);
  // A container reports it itself if its port is not published.
  if (healthCheck === null && equal.every((member) => member.definition.check?.port !== null)) {
    const problem = `${describe(definition)} has no health check, because its containers publish healthcheck.port at different ports: publish it at the same one, or use the health check of Docker`;
    problems.push({ object: container.object, problem, expected: false });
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
