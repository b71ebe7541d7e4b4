/**
 * What a move adds to the preflight check: the data that would stay behind, the other users of its volumes,
 * the snapshots on the new host, and what users should know. Changes nothing.
 */
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { GRAPHICS_CARD, pathsOf } from '../../../docker/container-spec.js';
import { isSameImage } from '../../../docker/images.js';
import { checkOwnFiles } from '../../../docker/own-files.js';
import { shownNameOf } from '../../../lib/anonymous-volumes.js';
import { few, forShell, plain } from '../../../lib/text.js';
import type { Definition, SavedVolume } from '../model/definition.js';
import type { SavedImage, SavedNetwork } from '../../../docker/saved-container.js';
import type { RealPaths } from '../agreed-paths.js';
import type { ProjectDeps } from '../deps.js';
import { isOnEveryHost } from '../preflight/needs.js';
import { type PreflightFinding, loss, note, blocker } from './findings.js';
import { keepsTag } from '../sending/images.js';
import { Packer } from '../sending/packer.js';
import { type DirectoriesPlan, planOwnDirectories } from './own-directories.js';
import { type PathPlan, composeFilesOf, planPaths, withSmallDirectories, withSystemFiles } from './paths.js';
import { preflightRoute, type Answer } from '../sending/routes.js';

/** What a project would find on another host. */
export interface MoveCheck extends PathPlan, DirectoriesPlan {
  /** The volumes of other drivers that its containers would create there. */
  readonly newVolumes: string[];
  readonly realPaths: RealPaths;
}

/** A project, and the host that it is to run on. */
interface Subject {
  readonly deps: ProjectDeps;
  readonly definition: Definition;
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
  deps: ProjectDeps,
  definition: Definition,
  node: string,
): Promise<MoveCheck> {
  const { findings, ...copies } = await askHost(ctx, deps, definition, node);
  const subject = {
    deps,
    definition,
    node,
    engine: deps.hosts.engineOf(node),
    host: deps.records.nodeName(node),
  };
  findings.push(...checkPinning(subject), ...checkGraphicsCard(subject), ...checkUntrustedFiles(definition));
  for (const { image } of new Map(definition.containers.map((one) => [one.image.id, one])).values())
    findings.push(...(await checkTag(ctx, subject, image)));
  for (const network of definition.networks) findings.push(...(await checkNeighbours(ctx, subject, network)));
  for (const container of definition.containers) {
    const { excess, warning } = await checkOwnFiles(ctx, deps.engine, container);
    if (excess !== undefined) findings.push(loss(excess));
    if (warning !== undefined) findings.push(note(warning));
  }
  const newVolumes: string[] = [];
  for (const volume of definition.volumes) {
    if (volume.id !== null || (await isOurs(ctx, deps, volume))) {
      findings.push(...(await checkUsers(ctx, subject, volume)), ...(await checkDisks(subject, volume)));
      if (volume.id === null)
        findings.push(
          note(
            `volume ${volume.name} is not its own, and does not move: host ${subject.host} uses it where it is`,
          ),
        );
      continue;
    }
    const isThere = (await subject.engine.inspect(ctx, 'volumes', volume.name)) !== null;
    if (!isThere) newVolumes.push(volume.name);
    findings.push(...checkForeignVolume(subject, volume, isThere));
  }
  return { ...copies, newVolumes, findings };
}

/** Finds what would keep the volumes of a project from moving to this host, on which it stays. */
export async function checkOwnHost(ctx: Ctx, deps: ProjectDeps, definition: Definition): Promise<MoveCheck> {
  const findings: PreflightFinding[] = [];
  for (const volume of definition.volumes.filter(({ id }) => id !== null)) {
    await deps.pathMounts.rejectMountsBelow(volume.name);
    findings.push(...(await checkUsers(ctx, { deps, definition }, volume)));
  }
  return {
    findings,
    newVolumes: [],
    mountedCopies: [],
    composeCopies: [],
    directoryCopies: [],
    realPaths: {},
  };
}

function checkUntrustedFiles({ deployment, project }: Definition): PreflightFinding[] {
  const refused = (deployment.contents?.lacking ?? []).filter(({ isUntrusted }) => isUntrusted);
  return refused.map(({ path, reason }) =>
    loss(
      `${path} is not copied, because ${reason}. ` +
        `If you have named it yourself, accept it: docker openebs project protect ${project} --keep ${forShell(path)}`,
    ),
  );
}

/** Lets the new host run the preflight check. */
async function askHost(
  ctx: Ctx,
  deps: ProjectDeps,
  definition: Definition,
  node: string,
): Promise<Omit<MoveCheck, 'newVolumes'>> {
  const { project } = definition;
  const host = deps.records.nodeName(node);
  const packer = await Packer.open(ctx, deps, deps.tracker, project);
  const composeFiles = new Map<string, Buffer | null>();
  for (const file of await composeFilesOf(ctx, deps, definition))
    composeFiles.set(file, await packer.pack(ctx, file));
  const { needs, problems } = await deps.preflight.readNeeds(ctx, packer, definition, composeFiles);
  const mounted = await withSystemFiles(ctx, packer, definition, needs.paths);
  const paths = await withSmallDirectories(ctx, deps, { definition, packer }, mounted);
  const { manifests } = await deps.store.list(project);
  const answer = await deps.link.request(ctx, node, preflightRoute, {
    needs: { ...needs, paths },
    volumeIds: definition.volumes.flatMap(({ id }) => id ?? []),
    lineage: (await deps.store.findState(project))?.lineage,
    snapshots: manifests.map(({ name, createdAt }) => ({ name, createdAt })),
  });
  const pathPlan = planPaths(paths, answer, host);
  const own = await planOwnDirectories(ctx, deps, definition, {
    replaces: answer.differentPaths.length === 0,
    skipsHoles: answer.takesSparseFiles,
  });
  const findings = [
    ...problems.map(blocker),
    ...answer.blockers.map(({ code, text }) =>
      (code === 'other_volume' ? loss : blocker)(`host ${host} ${text}`),
    ),
    ...checkSnapshots(project, host, answer),
    ...pathPlan.findings,
    ...own.findings,
  ];
  if (composeFiles.size === 0)
    findings.push(
      note(`its Compose files are not on host ${deps.records.nodeName(deps.node)}, so they are not copied`),
    );
  return { ...pathPlan, ...own, findings, realPaths: packer.realPaths };
}

function checkSnapshots(
  project: string,
  host: string,
  { nameConflicts, snapshots }: Answer,
): PreflightFinding[] {
  const findings: PreflightFinding[] = [];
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

/** The engine does not say whether it can hand a card to a container. */
function checkGraphicsCard({ definition, host }: Subject): PreflightFinding[] {
  if (!definition.containers.some(({ spec }) => pathsOf(spec).includes(GRAPHICS_CARD))) return [];
  return [note(`it uses a graphics card, so host ${host} needs one too, with its container toolkit`)];
}

function checkPinning({ definition, node, host }: Subject): PreflightFinding[] {
  return definition.containers.flatMap(({ name, spec }) => {
    const pinned = spec.Labels?.['openebs.node'] ?? '';
    if (['', node, host].includes(pinned)) return [];
    return note(`${name} has the label openebs.node=${pinned}: change it before the next update`);
  });
}

async function checkTag(
  ctx: Ctx,
  { deps, engine, host }: Subject,
  { id, reference }: SavedImage,
): Promise<PreflightFinding[]> {
  const own = await deps.engine.inspect(ctx, 'images', id);
  const tagged = await engine.inspect(ctx, 'images', reference);
  if (own === null || tagged === null || isSameImage(tagged, own)) return [];
  const text = keepsTag(tagged, own)
    ? `the tag ${reference} means another image on host ${host}: "docker compose up" there will change to that one`
    : `the tag ${reference} means an older image on host ${host}, and will mean that of the project`;
  return [note(text)];
}

async function checkNeighbours(
  ctx: Ctx,
  { deps, definition }: Subject,
  { name, spec }: SavedNetwork,
): Promise<PreflightFinding[]> {
  // A network such as overlay or macvlan reaches the other hosts.
  if ((spec.Driver ?? 'bridge') !== 'bridge') return [];
  const joined = Object.entries((await deps.engine.inspect(ctx, 'networks', name))?.Containers ?? {});
  const others = joined
    .filter(([id]) => !definition.containers.some((one) => one.id === id))
    .map(([, endpoint]) => endpoint.Name);
  const remedy = `to keep them connected, make it a network of all hosts: docker openebs network create ${name}`;
  return others.length === 0
    ? []
    : [note(`${few(others)} in its network ${name} will stay behind, and no longer reach it; ${remedy}`)];
}

/** True also for an openebs volume that belongs to another project. */
async function isOurs(ctx: Ctx, { records }: ProjectDeps, { name, spec }: SavedVolume): Promise<boolean> {
  return spec.Driver !== 'local' && (await records.fetch(ctx, name)) !== null;
}

/** Only one host at a time can use a volume. */
async function checkUsers(
  ctx: Ctx,
  { deps, definition }: Pick<Subject, 'deps' | 'definition'>,
  { name }: SavedVolume,
): Promise<PreflightFinding[]> {
  const { records } = deps;
  const users = await deps.engine.volumeUsers(ctx, name);
  const others = users.filter((user) => !definition.containers.some((one) => one.name === user));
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

async function checkDisks({ deps, host }: Subject, { name }: SavedVolume): Promise<PreflightFinding[]> {
  return (await deps.pathMounts.disksIn(name)).map(({ mountpoint }) =>
    blocker(
      `a disk is mounted at ${plain(mountpoint)}, inside of volume ${name}, and cannot move with it: stop the containers, unmount it, repeat the command, and mount it on host ${host}`,
    ),
  );
}

function checkForeignVolume(
  { definition, host }: Subject,
  volume: SavedVolume,
  isThere: boolean,
): PreflightFinding[] {
  if (isOnEveryHost(volume)) return [];
  const {
    name,
    spec: { Driver },
  } = volume;
  const shown = shownNameOf(name);
  const instead = isThere ? `that of host ${host}` : 'a new one';
  const remedy =
    Driver === 'local'
      ? `. "docker openebs project protect ${definition.project}" makes local volumes movable`
      : '';
  return [loss(`volume ${shown} of the driver ${Driver ?? ''} is not copied: it gets ${instead}${remedy}`)];
}
