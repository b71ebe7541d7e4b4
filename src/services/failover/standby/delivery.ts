/** Gives a standby the images and the bundle of a project, unless it has them. */
import { createHash, randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Ctx } from '../../../context.js';
import { imagesUsedBy } from '../../../docker/saved-container.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { StandbyBundle } from '../bundles.js';
import type { FailoverDeps } from '../deps.js';
import { type Assessment, standbyTagOf } from './needs.js';
import { bundleRoute, type Verdict } from './routes.js';

/** A bundle that a standby has confirmed. */
export interface Delivered {
  readonly version: string;
  /** The hash of its content. It is never stored, because it would help to guess passwords. */
  readonly digest: string;
}

/** A host that has agreed to be the standby. */
export interface DeliveryTarget {
  readonly node: string;
  readonly verdict: Verdict;
  /** What this process has sent last for the project, to any host. */
  readonly last: Delivered | null;
}

/**
 * Sends the standby everything that it needs. It also replaces images that were pruned there.
 * @throws `unavailable` if that host is down; `conflict` if its engine refuses an image
 */
export async function deliver(
  ctx: Ctx,
  deps: FailoverDeps,
  assessment: Assessment,
  { node, verdict, last }: DeliveryTarget,
): Promise<Delivered> {
  const { compose, observed } = assessment;
  const { containers, name } = observed;
  const definition = await deps.projects.send(ctx, {
    project: name,
    node,
    objects: observed,
    compose,
    tagOf: standbyTagOf,
  });
  const files = [...assessment.archives].map(([path, archive]) => ({
    path,
    base64: archive.toString('base64'),
  }));
  const content = JSON.stringify([definition, files, verdict.missingDirectories]);
  const digest = createHash('sha256').update(content).digest('hex');
  if (last?.digest === digest && verdict.versions.includes(last.version)) return last;
  for (const path of verdict.missingDirectories.filter((one) =>
    files.some((file) => file.path.startsWith(`${one}/`)),
  ))
    files.push({ path, base64: (await deps.userDisk.packEmpty(ctx, path)).toString('base64') });
  const sent: StandbyBundle = {
    name,
    version: randomBytes(8).toString('hex'),
    definition,
    tags: containers.flatMap(imagesUsedBy).map((image) => standbyTagOf(image)),
    files: files.toSorted((one, other) => one.path.length - other.path.length),
  };
  const body = Readable.from([Buffer.from(JSON.stringify(sent))]);
  await text(await deps.link.stream(ctx, node, bundleRoute, { input: null, body }));
  await failPoint('after standby has received a bundle');
  return { version: sent.version, digest };
}
