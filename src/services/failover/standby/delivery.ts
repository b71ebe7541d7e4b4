/** Gives a standby the images and the bundle of a project, unless it has them. */
import { createHash, randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { SavedImage } from '../../../docker/saved-container.js';
import { type ImageIds, sendImages } from '../../projects/sending/images.js';
import type { Definition } from '../../projects/model/definition.js';
import { withoutAutomaticSubnets } from '../../projects/sending/subnets.js';
import { textIn } from '../../../docker/archives.js';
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
  const { name, containers } = assessment.observed;
  const images = containers.map(({ image }) => image);
  const reportProgress = () => undefined;
  const ids = await sendImages(ctx, deps, {
    project: name,
    node,
    images,
    tagOf: standbyTagOf,
    reportProgress,
  });
  const definition = await definitionOf(assessment, ids);
  const files = [...assessment.archives].map(([path, archive]) => ({
    path,
    base64: archive.toString('base64'),
  }));
  const content = JSON.stringify([definition, files, verdict.missingDirectories]);
  const digest = createHash('sha256').update(content).digest('hex');
  if (last?.digest === digest && verdict.versions.includes(last.version)) return last;
  for (const image of images)
    await deps.hosts.engineOf(node).tag(ctx, idThere(image, ids), standbyTagOf(image));
  for (const path of verdict.missingDirectories.filter((one) =>
    files.some((file) => file.path.startsWith(`${one}/`)),
  ))
    files.push({ path, base64: (await deps.userDisk.packEmpty(ctx, path)).toString('base64') });
  const sent: StandbyBundle = {
    name,
    version: randomBytes(8).toString('hex'),
    definition,
    tags: images.map(standbyTagOf),
    files: files.toSorted((one, other) => one.path.length - other.path.length),
  };
  const body = Readable.from([Buffer.from(JSON.stringify(sent))]);
  await text(await deps.link.stream(ctx, node, bundleRoute, { input: null, body }));
  await failPoint('after standby has received a bundle');
  return { version: sent.version, digest };
}

function idThere({ id, reference }: SavedImage, ids: ImageIds): string {
  const there = ids[id];
  if (there === undefined)
    throw new AppError('conflict', `the image ${reference} was removed during its copy`);
  return there;
}

async function definitionOf({ observed, compose }: Assessment, ids: ImageIds): Promise<Definition> {
  const containers = observed.containers.map((container) => {
    const { id, reference } = container.image;
    const there = idThere(container.image, ids);
    const isById = id.startsWith(reference) || id.startsWith(`sha256:${reference}`);
    const image = { id: there, reference: isById ? there : reference };
    // The record says what runs, so a stop or a start needs no new bundle.
    return { ...container, image, wasRunning: false, copiedFiles: compose.copied.get(container.id) ?? [] };
  });
  const deployment = { source: compose.source, files: [], services: null, volumes: [], images: [] };
  const { name: project, networks, volumes } = observed;
  const texts = await Promise.all(compose.source.files.map((path) => textIn(compose.archives.get(path))));
  return withoutAutomaticSubnets({ project, containers, networks, volumes, deployment }, texts);
}
