/** Finds out whether a project of this host has asked for failover, and what it consists of. */
import type { Ctx } from '../../context.js';
import { labelsOf } from '../../lib/container-labels.js';
import { asList, asObject, asText, type JsonObject } from '../../lib/json.js';
import type { ProjectObjects } from '../../projects/manifest.js';
import { observeObjects } from '../../projects/observation.js';
import type { FailoverDeps } from '../deps.js';
import { membersOf } from '../members.js';

/** One container with the value `true` asks for the failover of its whole project. */
export const FAILOVER_LABEL = 'openebs.failover';

/** A project or a single container that has asked for failover. It contains secrets. */
export interface Observed extends ProjectObjects {
  readonly name: string;
  /** The inspections of its containers, the oldest first. */
  readonly members: readonly JsonObject[];
  /** The values that its containers give the label, except `false`. */
  readonly labelValues: readonly string[];
  /** The names of the containers whose last start has failed, for example because they wait for a volume. */
  readonly unstarted: readonly string[];
}

type Deps = Pick<FailoverDeps, 'engine' | 'records'>;

/** Returns null if this host has no container of that name or project that asks for failover. */
export async function observe(ctx: Ctx, deps: Deps, name: string): Promise<Observed | null> {
  const members = await membersOf(ctx, deps, name);
  const values = new Set<string>();
  for (const member of members) values.add(await ownLabelOf(ctx, deps, member));
  values.delete('false');
  if (values.size === 0) return null;
  // It needs all volumes that it mounts, also those of other projects.
  const required = members.flatMap(({ Mounts }) =>
    asList(Mounts).map((one) => asText(asObject(one)['Name'])),
  );
  const objects = await observeObjects(ctx, deps, { project: name, members }, { required });
  const unstarted = members
    .filter(({ State }) => asText(asObject(State)['Error']) !== '')
    .map(({ Name }) => asText(Name).slice(1));
  const volumes = objects.volumes.filter(({ isMounted }) => isMounted);
  return { ...objects, volumes, name, members, labelValues: [...values], unstarted };
}

/** The author of an image must not decide that a container and its secrets go to another host. */
async function ownLabelOf(ctx: Ctx, { engine }: Deps, member: JsonObject): Promise<string> {
  const value = labelsOf(member)[FAILOVER_LABEL];
  if (value === undefined) return 'false';
  const image = await engine.inspect(ctx, 'images', asText(member['Image']));
  return labelsOf(image)[FAILOVER_LABEL] === value ? 'false' : asText(value);
}
