/**
 * Lets the new host choose the subnets that the user has not set. An engine avoids conflicts with its host's
 * routes only for subnets that it chooses, and it does not report who chose a subnet.
 */
import type { Ctx } from '../../../context.js';
import { endpointsOf } from '../../../docker/container-spec.js';
import { asText } from '../../../lib/json.js';
import type { SavedNetwork } from '../../../docker/saved-container.js';
import { isOwnNetwork } from '../../../docker/compose-objects.js';
import type { Definition } from '../model/definition.js';
import { textIn } from '../../../docker/archives.js';
import type { Core } from '../../core.js';

/** The keys of a Compose file that name a subnet, or files with more networks. */
const MAY_NAME_SUBNET = /\b(subnet|include)["']?\s*:/;

/**
 * Removes the subnets from the networks of a project, if its Compose files prove that the engine has chosen
 * them.
 * @param texts those of the Compose files; undefined for one that cannot be read
 */
export function withoutAutomaticSubnets(
  definition: Definition,
  texts: readonly (string | undefined)[],
): Definition {
  const isProven =
    texts.length > 0 && texts.every((text) => text !== undefined && !MAY_NAME_SUBNET.test(text));
  if (!isProven || hasFixedAddress(definition)) return definition;
  const networks = definition.networks.map((one) =>
    isOwnNetwork(definition.project, one) ? withoutSubnets(one) : one,
  );
  return { ...definition, networks };
}

function withoutSubnets({ spec, ...network }: SavedNetwork): SavedNetwork {
  return { ...network, spec: { ...spec, IPAM: { ...spec.IPAM, Config: [] } } };
}

/** True if a container asks for a certain IP address, so that its network needs its subnet. */
export function hasFixedAddress({ containers }: Definition): boolean {
  return containers
    .flatMap(({ spec }) => Object.values(endpointsOf(spec)))
    .flatMap(({ IPAMConfig }) => Object.values(IPAMConfig ?? {}))
    .some((address) => asText(address) !== '');
}

/** Reads the Compose files of a project of this host for `withoutAutomaticSubnets`. */
export async function readComposeTexts(
  ctx: Ctx,
  { userDisk }: Core,
  definition: Definition,
): Promise<(string | undefined)[]> {
  const texts: (string | undefined)[] = [];
  for (const path of definition.deployment.source.files) {
    const isFile = (await userDisk.kindOf(ctx, path)) === 'file';
    const archive = isFile ? await userDisk.pack(ctx, path) : null;
    texts.push(await textIn(archive ?? undefined));
  }
  return texts;
}
