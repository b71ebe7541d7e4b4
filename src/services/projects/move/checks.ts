/** Finds out whether a project can run on another host, and what it would lack there. Changes nothing. */
import type { Ctx } from '../../../context.js';
import { isInSwarmOf } from '../../../docker/about-engine.js';
import type { Network } from '../../../docker/shapes.js';
import type { DockerClient } from '../../../docker/client.js';
import { usedContainersOf, portsOf } from '../../../docker/container-spec.js';
import { isSameImage, runsOn } from '../../../docker/images.js';
import { isAnonymousVolume } from '../../../lib/anonymous-volumes.js';
import { labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import { few, forShell } from '../../../lib/text.js';
import type { SavedVolume } from '../manifest.js';
import type { SavedImage, SavedNetwork } from '../../../docker/saved-container.js';
import { observeContainers } from '../observation.js';
import { isOwnNetwork } from '../replacement.js';
import type { SendingDeps } from '../sending/deps.js';
import { type PreflightFinding, loss, note, blocker } from './findings.js';
import { keepsTag } from '../sending/images.js';
import type { Bundle } from '../sending/bundle.js';
import { type PathPreflight, checkPaths } from './paths.js';
import { preflightRoute } from '../sending/routes.js';

/** What a project would find on another host. */
export interface Preflight extends PathPreflight {
  /** The volumes of other drivers that its containers would create there. */
  readonly newVolumes: string[];
}

/** A project, and the host that it is to run on. */
interface Subject {
  readonly deps: SendingDeps;
  readonly bundle: Bundle;
  readonly node: string;
  /** Of that host. */
  readonly engine: DockerClient;
  /** The name of that host. */
  readonly host: string;
}

/**
 * Compares what a project needs with what another host has.
 * @throws `unavailable` if that host is down; `invalid_argument` if its setting CLUSTER_API is off
 */
export async function checkHost(
  ctx: Ctx,
  deps: SendingDeps,
  bundle: Bundle,
  node: string,
): Promise<Preflight> {
  const findings = await askPlugin(ctx, deps, bundle, node);
  const subject = {
    deps,
    bundle,
    node,
    engine: deps.hosts.engineOf(node),
    host: deps.records.nodeName(node),
  };
  findings.push(
    ...(await checkContainers(ctx, subject)),
    ...checkReferences(subject),
    ...checkUntrustedFiles(bundle),
  );
  const architecture = await deps.hosts.engineOf(node).architecture(ctx);
  for (const { image } of new Map(bundle.containers.map((one) => [one.image.id, one])).values())
    findings.push(...(await checkImage(ctx, subject, image, architecture)));
  for (const network of bundle.networks) findings.push(...(await checkNetwork(ctx, subject, network)));
  const newVolumes: string[] = [];
  for (const volume of bundle.volumes) {
    if (volume.id !== null || (await isOurs(ctx, deps, volume))) {
      findings.push(
        ...(await checkUsers(ctx, subject, volume)),
        ...(await checkBorrowed(ctx, subject, volume)),
      );
      continue;
    }
    const isThere = (await subject.engine.inspect(ctx, 'volumes', volume.name)) !== null;
    if (!isThere) newVolumes.push(volume.name);
    findings.push(...checkForeignVolume(subject, volume, isThere));
  }
  const paths = await checkPaths(ctx, deps, bundle, node);
  return { ...paths, newVolumes, findings: [...findings, ...paths.findings] };
}

/** Finds what would keep the volumes of a project from moving to this host, on which it stays. */
export async function checkOwnHost(ctx: Ctx, deps: SendingDeps, bundle: Bundle): Promise<Preflight> {
  const findings: PreflightFinding[] = [];
  for (const volume of bundle.volumes.filter(({ id }) => id !== null))
    findings.push(...(await checkUsers(ctx, { deps, bundle }, volume)));
  return { findings, newVolumes: [], mountedCopies: [], composeCopies: [] };
}

function checkUntrustedFiles({ deployment, project }: Bundle): PreflightFinding[] {
  const refused = (deployment.contents?.lacking ?? []).filter(({ isUntrusted }) => isUntrusted);
  return refused.map(({ path, reason }) =>
    loss(
      `${path} is not copied, because ${reason}. ` +
        `If you have named it yourself, accept it: docker openebs project protect ${project} --keep ${forShell(path)}`,
    ),
  );
}

async function askPlugin(
  ctx: Ctx,
  deps: SendingDeps,
  bundle: Bundle,
  node: string,
): Promise<PreflightFinding[]> {
  const { project, containers } = bundle;
  const host = deps.records.nodeName(node);
  const ports = containers.filter(({ wasRunning }) => wasRunning).flatMap(({ spec }) => portsOf(spec));
  const { manifests } = await deps.files.list(project);
  const { nameConflicts, portProblems, snapshots } = await deps.link.request(ctx, node, preflightRoute, {
    project,
    ports,
    volumeIds: bundle.volumes.flatMap(({ id }) => id ?? []),
    lineage: (await deps.files.findState(project))?.lineage,
    snapshots: manifests.map(({ name, createdAt }) => ({ name, createdAt })),
  });
  const findings = portProblems.map((problem) => blocker(`${problem} on host ${host}`));
  const removal = (names: readonly string[]) =>
    `"docker openebs snapshot rm -p ${project} ${names.join(' ')}"`;
  if (snapshots.length > 0)
    findings.push(
      blocker(
        `host ${host} has snapshots of another project ${project}. If nobody needs their data, delete them there for good: ${removal(snapshots)}`,
      ),
    );
  if (nameConflicts.length > 0)
    findings.push(
      blocker(
        `host ${host} has other snapshots of this project with the same names. Delete them on one of the hosts: ${removal(nameConflicts)}`,
      ),
    );
  return findings;
}

async function checkContainers(
  ctx: Ctx,
  { deps, bundle, engine, host }: Subject,
): Promise<PreflightFinding[]> {
  const { containers: present } = await observeContainers(
    ctx,
    { engine, records: deps.records },
    bundle.project,
  );
  if (present.length > 0)
    return [
      blocker(
        `host ${host} has a project ${bundle.project} too, and a host can have only one of that name: choose another host, or remove that project's containers there, which deletes their logs and their files outside of volumes`,
      ),
    ];
  const findings: PreflightFinding[] = [];
  for (const { name } of bundle.containers)
    if (await engine.inspect(ctx, 'containers', name))
      findings.push(blocker(`host ${host} has a container with the name ${name}: rename or remove it`));
  return findings;
}

/** Checks what the containers say about other containers and about hosts. */
function checkReferences({ bundle: { containers }, node, host }: Subject): PreflightFinding[] {
  const isMember = (key: string) => containers.some(({ id, name }) => [id, name, `/${name}`].includes(key));
  return containers.flatMap(({ name, spec }) => {
    const findings = usedContainersOf(spec)
      .filter((key) => !isMember(key))
      .map((key) => blocker(`${name} uses the container ${key}, which is not a part of the project`));
    const pinned = spec.Labels?.['openebs.node'] ?? '';
    if (['', node, host].includes(pinned)) return findings;
    return [
      ...findings,
      note(`${name} has the label openebs.node=${pinned}: change it before the next update`),
    ];
  });
}

async function checkImage(
  ctx: Ctx,
  { deps, engine, host }: Subject,
  { id, reference }: SavedImage,
  architecture: string,
): Promise<PreflightFinding[]> {
  const own = await deps.engine.inspect(ctx, 'images', id);
  if (own === null) return [blocker(`its image ${reference} was removed: run "docker compose up -d" first`)];
  if (!runsOn(own, architecture))
    return [
      blocker(`its image ${reference} is for ${own.Architecture}, but host ${host} needs ${architecture}`),
    ];
  const tagged = await engine.inspect(ctx, 'images', reference);
  if (tagged === null || isSameImage(tagged, own)) return [];
  const text = keepsTag(tagged, own)
    ? `the tag ${reference} means another image on host ${host}: "docker compose up" there will change to that one`
    : `the tag ${reference} means an older image on host ${host}, and will mean that of the project`;
  return [note(text)];
}

async function checkNetwork(ctx: Ctx, subject: Subject, network: SavedNetwork): Promise<PreflightFinding[]> {
  const { deps, bundle, engine, host } = subject;
  const { name } = network;
  const there = await engine.inspect(ctx, 'networks', name);
  if (network.spec.Driver === 'overlay') return checkOverlay(ctx, subject, name, there);
  const isOwn = isOwnNetwork(bundle.project, network);
  if (!isOwn && !there) return [blocker(`host ${host} lacks the external network ${name}: create it there`)];
  // A network such as macvlan is that of the hosts.
  if (!isOwn && network.spec.Driver !== 'bridge') return [];
  if (isOwn && there && labelsOf(there)[PROJECT_LABEL] !== bundle.project)
    return [blocker(`host ${host} has another network with the name ${name}: remove it`)];
  const joined = Object.entries((await deps.engine.inspect(ctx, 'networks', name))?.Containers ?? {});
  const others = joined
    .filter(([id]) => !bundle.containers.some((one) => one.id === id))
    .map(([, endpoint]) => endpoint.Name);
  const remedy = `to keep them connected, make it a network of all hosts: docker openebs network create ${name}`;
  return others.length === 0
    ? []
    : [note(`${few(others)} in its network ${name} will stay behind, and no longer reach it; ${remedy}`)];
}

async function checkOverlay(
  ctx: Ctx,
  { deps, engine, host }: Subject,
  name: string,
  there: Network | null,
): Promise<PreflightFinding[]> {
  if (there && there.Driver !== 'overlay')
    return [blocker(`host ${host} has another network with the name ${name}: remove it`)];
  if (isInSwarmOf(await engine.info(ctx), (await deps.engine.info(ctx)).swarm?.managers)) return [];
  return [blocker(`host ${host} ${notInSwarmText(name)}`)];
}

/** Follows "host NAME ". */
export function notInSwarmText(network: string): string {
  return `is not in the Swarm of network ${network}: see "docker openebs network ls", or let it join your own Swarm`;
}

/** True also for an openebs volume that belongs to another project. */
async function isOurs(ctx: Ctx, { records }: SendingDeps, { name, spec }: SavedVolume): Promise<boolean> {
  return spec.Driver !== 'local' && (await records.fetch(ctx, name)) !== null;
}

/** Only one host at a time can use a volume. */
async function checkUsers(
  ctx: Ctx,
  { deps, bundle }: Pick<Subject, 'deps' | 'bundle'>,
  { name }: SavedVolume,
): Promise<PreflightFinding[]> {
  const { records } = deps;
  const users = await deps.engine.volumeUsers(ctx, name);
  const others = users.filter((user) => !bundle.containers.some((one) => one.name === user));
  if (others.length > 0)
    return [blocker(`other containers use its volume ${name}: stop ${few(others)} first`)];
  const record = await records.fetch(ctx, name);
  const user = (record && records.usedBy(record)) ?? deps.node;
  if (user !== deps.node)
    return [
      blocker(`host ${records.nodeName(user)} uses its volume ${name}: stop the containers there first`),
    ];
  return [];
}

/** Checks an openebs volume of another project. `introduceVolumes` checks the others. */
async function checkBorrowed(
  ctx: Ctx,
  { engine, host }: Subject,
  { name, id }: SavedVolume,
): Promise<PreflightFinding[]> {
  if (id !== null) return [];
  if ((await engine.inspect(ctx, 'volumes', name))?.Driver === 'local')
    return [blocker(`host ${host} has a local volume with the name ${name}: remove that one`)];
  return [note(`volume ${name} is not its own, and does not move: host ${host} uses it where it is`)];
}

/** True for a volume of Docker's own driver that keeps no data on its host. */
export function isOnEveryHost({ spec: { Driver, DriverOpts } }: SavedVolume): boolean {
  const { device = '', type } = DriverOpts ?? {};
  // The device of NFS or CIFS names a server: `:/path`, `//server/share`.
  return Driver === 'local' && (type === 'tmpfs' || /^(\/\/|[^/]*:)/.test(device));
}

function checkForeignVolume(
  { bundle, host }: Subject,
  volume: SavedVolume,
  isThere: boolean,
): PreflightFinding[] {
  if (isOnEveryHost(volume)) return [];
  const {
    name,
    spec: { Driver },
  } = volume;
  const shown = isAnonymousVolume(name) ? `${name.slice(0, 12)} (anonymous)` : name;
  const instead = isThere ? `that of host ${host}` : 'a new one';
  const remedy =
    Driver === 'local'
      ? `. "docker openebs project protect ${bundle.project}" makes local volumes movable`
      : '';
  return [loss(`volume ${shown} of the driver ${Driver ?? ''} is not copied: it gets ${instead}${remedy}`)];
}
