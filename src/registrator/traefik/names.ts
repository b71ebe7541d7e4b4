/**
 * Decides what the names in the labels of all containers mean.
 *
 * Definitions with the same name become one if they are equal, and the servers of such a service add up.
 * Otherwise each variant gets its own name, `web.3f9a01c2`. Definitions are equal only if all that they refer
 * to is equal too. Services also differ if different routers lead to them: one Compose file with
 * Host(`logs.${HOSTNAME}`) must not mix the hosts.
 */
import { hash } from 'node:crypto';
import { asObject, asText, type JsonObject, withSortedFields } from '../../lib/json.js';
import { type Definition, withoutProvider } from './container-routes.js';
import { mayProtect } from './middleware-types.js';
import type { ReferenceKind } from './stand-ins.js';

/** A container with its definitions. */
export interface RoutedContainer {
  /** `container web on host1`, for problems. */
  readonly object: string;
  /** ID of its host. */
  readonly node: string;
  readonly definitions: readonly Definition[];
}

/** One container's definition of a name. */
export interface VariantMember {
  readonly container: RoutedContainer;
  readonly definition: Definition;
  /** Equal for members of one name that become one definition. */
  variant: string;
  /** Its container's members, by `definitionKey`. */
  readonly siblings: ReadonlyMap<string, VariantMember>;
}

/** Traefik needs minutes for a few chains that each name the next one twice. */
export const MAX_CHAIN = 200;

/** Returns a text that is equal for all definitions of one name. */
export const definitionKey = ({ protocol, kind, name }: Pick<Definition, 'protocol' | 'kind' | 'name'>) =>
  `${protocol} ${kind} ${name}`;
const digestOf = (value: unknown) => hash('sha1', JSON.stringify(value));

/** Caches the hash of each definition, because most stay the same from one document to the next. */
const firstVariants = new WeakMap<Definition, string>();

function firstVariantOf(definition: Definition, node: string): string {
  // Include the host: the same labels on another host may refer to a login service with different users.
  const compared = () =>
    definition.identity ? [definition.identity, node] : withReferences(definition, (_kind, name) => name);
  const variant = firstVariants.get(definition) ?? digestOf(withSortedFields(compared()));
  firstVariants.set(definition, variant);
  return variant;
}

/** All definitions of all containers. */
export function variantMembersOf(containers: readonly RoutedContainer[]): VariantMember[] {
  return containers.flatMap((container) => {
    const siblings = new Map<string, VariantMember>();
    for (const definition of container.definitions)
      siblings.set(definitionKey(definition), {
        container,
        definition,
        variant: firstVariantOf(definition, container.node),
        siblings,
      });
    return [...siblings.values()];
  });
}

/** The members of each name, and what references mean. */
export class Names {
  readonly #members: ReadonlyMap<string, readonly VariantMember[]>;
  /**
   * Names that labels use with `@file`: they belong to another file of the user, which Traefik merges with
   * ours.
   */
  readonly #reserved = new Set<string>();
  /** By name, and by name and host: one member of each variant. */
  readonly #choices = new Map<string, Map<string, readonly VariantMember[]>>();
  /** By name: the names that may have to be separated when its variants change. */
  readonly #dependents = new Map<string, Set<string>>();
  readonly #lengths = new Map<VariantMember, number>();
  /**
   * By name, if its middlewares differ in type and a container without one uses it: one member of each type.
   */
  readonly #rivals = new Map<string, readonly VariantMember[]>();

  constructor(members: readonly VariantMember[]) {
    this.#members = Map.groupBy(members, ({ definition }) => definitionKey(definition));
    const depend = (dependent: string, on: string) =>
      this.#dependents.set(on, (this.#dependents.get(on) ?? new Set([on])).add(dependent));
    for (const { definition } of members)
      for (const { kind, name } of referencedNamesOf(definition)) {
        const [from, to] = [
          definitionKey(definition),
          definitionKey({ protocol: definition.protocol, kind, name }),
        ];
        depend(from, to);
        if (kind === 'services') depend(to, from);
        if (name.endsWith('@file')) this.#reserved.add(to.slice(0, -'@file'.length));
      }
    const protecting = protectingMiddlewares(members);
    for (const key of new Set(members.flatMap(borrowedMiddlewaresOf))) {
      const typed = (this.#members.get(key) ?? []).filter(({ definition }) => definition.type !== undefined);
      const byType = Map.groupBy(typed, (one) => [one.definition.type, protecting.has(one)].join());
      const firsts = [...byType.values()].flatMap((equal) => equal.slice(0, 1));
      if (firsts.length > 1) this.#rivals.set(key, firsts);
    }
  }

  /**
   * True if references from other containers are refused, because middlewares of different types have this
   * name.
   */
  isContested({ definition }: VariantMember): boolean {
    return this.#rivals.has(definitionKey(definition));
  }

  isReserved({ definition }: VariantMember): boolean {
    return this.#reserved.has(definitionKey(definition));
  }

  /** The members, grouped by name, and within each name by variant. */
  all(): VariantMember[][][] {
    return [...this.#members.values()].map(byVariant);
  }

  /**
   * Splits the variants whose members refer to different things. That can split what refers to them, so it
   * repeats until nothing changes.
   */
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

  /**
   * What a reference can mean, one member of each variant: that of the same container, else of its host, else
   * of any host.
   */
  resolve(from: VariantMember, kind: Definition['kind'], name: string): readonly VariantMember[] {
    const key = definitionKey({ protocol: from.definition.protocol, kind, name });
    const own = from.siblings.get(key);
    if (own) return [own];
    // A middleware `sso` that only compresses must not replace another `sso` that asks for a login, not even
    // on its own host.
    const rivals = this.#rivals.get(key);
    if (rivals) return rivals;
    const near = this.#variantsOf(key, from.container.node);
    return near.length > 0 ? near : this.#variantsOf(key);
  }

  /** How many middlewares a chain stands for, itself included. 1 for any other definition. */
  lengthOf(member: VariantMember, depth = 0): number {
    if (!('chain' in member.definition.settings)) return 1;
    const known = depth > MAX_CHAIN ? Infinity : this.#lengths.get(member);
    if (known !== undefined) return known;
    // The chain counts as endless until its length is known. So a chain that contains itself ends the
    // recursion, and stays endless.
    this.#lengths.set(member, Infinity);
    const parts = referencedNamesOf(member.definition).flatMap(({ kind, name }) =>
      this.resolve(member, kind, name).slice(0, 1),
    );
    const length = parts.reduce((sum, part) => sum + this.lengthOf(part, depth + 1), 1);
    this.#lengths.set(member, length);
    return length;
  }

  /** True for a middleware that redirects, and for a chain or a router that has one. */
  redirects(member: VariantMember): boolean {
    const { settings } = member.definition;
    if ('redirectScheme' in settings || 'redirectRegex' in settings) return true;
    if (this.lengthOf(member) > MAX_CHAIN) return false;
    return referencedNamesOf(member.definition).some(({ kind, name }) => {
      const [middleware] = kind === 'middlewares' ? this.resolve(member, kind, name) : [];
      return middleware !== undefined && this.redirects(middleware);
    });
  }

  /**
   * The name in Traefik's file: the name itself, or with the variant's hash after a dot. No label can define
   * a name with a dot.
   */
  finalName({ definition, variant }: VariantMember): string {
    const key = definitionKey(definition);
    const variants = this.#variantsOf(key);
    if (variants.length === 1 && !this.#reserved.has(key)) return definition.name;
    // An attacker can search for settings whose hash starts like that of another variant. Then the names have
    // the whole hash.
    const short = variant.slice(0, 8);
    const isShared = variants.some((other) => other.variant !== variant && other.variant.startsWith(short));
    return `${definition.name}.${isShared ? variant : short}`;
  }

  #variantsOf(key: string, node?: string): readonly VariantMember[] {
    const choices = this.#choices.get(key) ?? new Map<string, readonly VariantMember[]>();
    const known = choices.get(node ?? '');
    if (known) return known;
    const members = (this.#members.get(key) ?? []).filter(
      ({ container }) => (node ?? container.node) === container.node,
    );
    const found = byVariant(members).flatMap((equal) => equal.slice(0, 1));
    this.#choices.set(key, choices.set(node ?? '', found));
    return found;
  }

  #referencedVariants(member: VariantMember): string {
    const meanings = referencedNamesOf(member.definition).map(({ kind, name }) =>
      this.resolve(member, kind, name),
    );
    return meanings.map((found) => (found.length === 1 ? found[0]?.variant : '')).join();
  }
}

/** The middlewares that a definition names, by `definitionKey`. */
function middlewareKeysOf({ definition }: VariantMember): string[] {
  return referencedNamesOf(definition).flatMap(({ kind, name }) =>
    kind === 'middlewares' ? definitionKey({ protocol: definition.protocol, kind, name }) : [],
  );
}

/** The middlewares that a definition names, but that its own container does not define. */
function borrowedMiddlewaresOf(member: VariantMember): string[] {
  return middlewareKeysOf(member).filter((key) => !member.siblings.has(key));
}

/**
 * The middlewares that may control access, and the chains that may contain one. Those of other providers are
 * unknown.
 */
function protectingMiddlewares(members: readonly VariantMember[]): Set<VariantMember> {
  const found = new Set(members.filter(({ definition }) => mayProtect(definition.type ?? '')));
  const uses = members
    .filter(({ definition }) => definition.type === 'chain')
    .flatMap((chain) => middlewareKeysOf(chain).map((key) => ({ chain, key })));
  for (const { chain, key } of uses) if (key.includes('@')) found.add(chain);
  const byPart = Map.groupBy(uses, ({ chain, key }) => chain.siblings.get(key) ?? key);
  // This loop also visits the chains that it adds.
  for (const member of found)
    for (const part of [member, definitionKey(member.definition)]) {
      for (const { chain } of byPart.get(part) ?? []) found.add(chain);
      byPart.delete(part);
    }
  return found;
}

function byVariant(members: readonly VariantMember[]): VariantMember[][] {
  return [...Map.groupBy(members, ({ variant }) => variant).values()];
}

/** The routers of its own container that lead to a service. */
function routersOf({ definition, siblings }: VariantMember): VariantMember[] {
  return [...siblings.values()].filter(
    ({ definition: { protocol, kind, settings, isIncidental } }) =>
      kind === 'routers' &&
      protocol === definition.protocol &&
      settings['service'] === definition.name &&
      !isIncidental,
  );
}

/**
 * Groups services with equal settings by their routers. Services with different routers stay together in two
 * cases: on one host, as for the Docker provider, unless two different routers have the same name; and if
 * only one group has routers at all.
 */
function byRouters(equal: readonly VariantMember[]): Map<string, VariantMember[]> {
  if (equal.length < 2 || equal[0]?.definition.kind !== 'services') return new Map();
  const alike = Map.groupBy(equal, (service) =>
    [...new Set(routersOf(service).map(({ variant }) => variant))].toSorted().join(),
  );
  if (alike.size - Number(alike.has('')) < 2) return new Map();
  const groups: {
    key: string;
    members: VariantMember[];
    nodes: Set<string>;
    routers: Map<string, string>;
  }[] = [];
  // Services without routers come last, so that they cannot merge two groups.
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

type Replace = (kind: ReferenceKind, name: string) => string;

/** The settings, with each name of a service or middleware replaced. */
export function withReferences({ settings }: Definition, replace: Replace): JsonObject {
  const within = (object: JsonObject): JsonObject => {
    const { service, middlewares } = object;
    const one = (kind: ReferenceKind, name: unknown) => replace(kind, withoutProvider(asText(name)));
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

/** A service or middleware that a definition names. */
export interface Reference {
  readonly kind: ReferenceKind;
  readonly name: string;
}

const references = new WeakMap<Definition, readonly Reference[]>();

/** The services and middlewares that a definition names. */
export function referencedNamesOf(definition: Definition): readonly Reference[] {
  const known = references.get(definition);
  if (known) return known;
  const found: Reference[] = [];
  withReferences(definition, (kind, name) => {
    found.push({ kind, name });
    return name;
  });
  references.set(definition, found);
  return found;
}
