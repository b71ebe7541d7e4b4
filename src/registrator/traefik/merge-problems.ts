/** Finds the problems that only show when the routes of all containers are seen together. Pure functions. */
import { quote } from '../../lib/text.js';
import type { Definition } from './container-routes.js';
import { definitionKey, type VariantMember, type Names, referencedNamesOf } from './names.js';

/** A problem that one container has because of the routes of all. */
export interface MergeProblem {
  /** The container that has the problem. */
  readonly object: string;
  readonly problem: string;
  /** True if nothing is wrong, and the text only explains the result. */
  readonly expected: boolean;
}

/** Names a definition in a message, for example `the router "web"`. */
export function describe({ kind, name }: Pick<Definition, 'kind' | 'name'>): string {
  const singular = kind.slice(0, -1);
  return `the ${singular} ${quote(name)}`;
}

const variantKeyOf = ({ definition, variant }: VariantMember) => `${definitionKey(definition)} ${variant}`;

/**
 * Reports the services without a server that something refers to. Their own containers cannot know whether
 * anything does.
 */
export function missingServers(members: readonly VariantMember[], names: Names): MergeProblem[] {
  const lacking = members.filter(({ definition }) => definition.unreachable);
  if (lacking.length === 0) return [];
  const usersOfServices = findUsersOfServices(members, names);
  return lacking.flatMap((member) => {
    const { definition, container } = member;
    const { problem = '', mayBeDummy = false } = definition.unreachable ?? {};
    const users = usersOfServices.get(variantKeyOf(member));
    if (!users) return [];
    // A router needs a service even if it only redirects, so users give it a dummy.
    const expected = mayBeDummy && users.every((user) => names.redirects(user));
    const consequence = expected ? ', so its routers only redirect' : '';
    const text = `the service ${definition.name} has no server${consequence}: ${problem}`;
    return [{ object: container.object, problem: text, expected }];
  });
}

/** Returns the members that refer to each service, by `variantKeyOf`. */
function findUsersOfServices(members: readonly VariantMember[], names: Names): Map<string, VariantMember[]> {
  const found = new Map<string, VariantMember[]>();
  for (const user of members) {
    const references = referencedNamesOf(user.definition).filter(({ kind }) => kind === 'services');
    const services = references.flatMap(({ kind, name }) => names.resolve(user, kind, name));
    for (const key of services.map(variantKeyOf)) {
      const users = found.get(key) ?? [];
      users.push(user);
      found.set(key, users);
    }
  }
  return found;
}

/**
 * Explains what happens to a name that cannot stay as it is, because it has several variants, or because a
 * file of the user has it.
 * @param variants the members of one name, grouped by variant
 */
export function conflictsOf(variants: readonly (readonly VariantMember[])[], names: Names): MergeProblem[] {
  const oneOfEach = variants.flatMap((variant) => variant.slice(0, 1));
  const [first] = oneOfEach;
  if (first && names.isReserved(first)) {
    const { name } = first.definition;
    const problem = `${describe(first.definition)} has the name ${names.finalName(first)}, because a label asks for ${name}@file: remove @file there, or rename one of them`;
    return [{ object: first.container.object, problem, expected: false }];
  }
  if (variants.length < 2) return [];
  const byRequests = Map.groupBy(oneOfEach, matchedRequestsOf);
  return oneOfEach.map((member) => {
    const rival = byRequests.get(matchedRequestsOf(member))?.find((other) => other !== member);
    return conflictOf(member, rival, names);
  });
}

/** Returns a text that is equal for routers that compete for the same requests. */
function matchedRequestsOf({ definition: { settings } }: VariantMember): string {
  return JSON.stringify([settings['rule'], settings['entryPoints'], settings['priority'], 'tls' in settings]);
}

/**
 * Explains what happens to one of several variants of a name.
 * @param rival another variant that matches the same requests
 */
function conflictOf(member: VariantMember, rival: VariantMember | undefined, names: Names): MergeProblem {
  const { definition, container } = member;
  const wrong = (problem: string) => ({ object: container.object, problem, expected: false });
  const differs = `${describe(definition)} differs from that of ${rival?.container.object ?? 'another container'}`;
  if (definition.kind === 'stores') return wrong(`${differs}, so both are left out: make the labels equal`);
  if (names.isContested(member))
    return wrong(
      `${describe(definition)} has another type, or other access control, in another container, so the routers of third containers that use it serve nothing: give it different names`,
    );
  if (definition.kind === 'routers' && rival)
    return wrong(
      `${differs}, but has the same rule, so only one of them gets requests: make the labels of their routers, services and middlewares equal`,
    );
  const problem = `${differs}, so it has the name ${names.finalName(member)}`;
  return { object: container.object, problem, expected: true };
}
