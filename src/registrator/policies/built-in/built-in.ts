/** The policies that come with the registrator. */
import { type BuiltInName, builtInNames } from '../../../config/values.js';
import type { PolicyDefinition } from '../policy.js';
import { loadbalancer } from './loadbalancer.js';
import { objects } from './objects.js';
import { services } from './services.js';
import { skydns } from './skydns.js';
import { traefik } from './traefik.js';
import { vsm } from './vsm.js';

/** The type requires a policy for each name that the settings accept. */
const all: Readonly<Record<BuiltInName, PolicyDefinition>> = {
  objects,
  services,
  vsm,
  skydns,
  loadbalancer,
  traefik,
};

/** Finds the built-in policy with this name. Returns null if there is none. */
export function builtIn(name: string): PolicyDefinition | null {
  const known = builtInNames.find((one) => one === name);
  return known === undefined ? null : all[known];
}
