/**
 * Gives the services of a restored project their anonymous volumes. As after a move or a rollback, a
 * container has them, and Compose passes them on to its successor, whichever files the user names. But the
 * containers of a backup are untrusted, and their images may be missing. So the container is a placeholder,
 * which has only these volumes and the labels by which Compose finds it.
 */
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { projectFilter } from '../../../../docker/client.js';
import { NUMBER_LABEL, PROJECT_LABEL } from '../../../../docker/container-labels.js';
import {
  isOneOff,
  isPlaceholder,
  numberOf,
  PLACEHOLDER_HASH,
  serviceOf,
} from '../../../../docker/container-spec.js';
import { nameOf } from '../../../../docker/containers.js';
import { HASH_LABEL, isRunning } from '../../../../docker/saved-container.js';
import type { Container } from '../../../../docker/shapes.js';
import { AppError } from '../../../../errors.js';
import { shownNameOf } from '../../../../lib/anonymous-volumes.js';
import { few, plain } from '../../../../lib/text.js';
import type { BackupDeps } from '../../deps.js';
import type { Placeholder, ProjectBackup } from '../restore-requests.js';

type VolumeMount = Placeholder['mounts'][number];

/** What it prints after `compose start` or `up --no-recreate`. */
const MESSAGE = 'This container only holds restored volumes. Run: docker compose up -d';

/** @throws `in_use` if a running container would have to make way for a placeholder */
export async function rejectIfRunning(
  ctx: Ctx,
  deps: BackupDeps,
  project: string,
  placeholders: readonly Placeholder[],
): Promise<void> {
  const running: string[] = [];
  for (const placeholder of placeholders) {
    const present = await findContainer(ctx, deps, project, placeholder);
    if (present && isRunning(present) && !hasAll(present, placeholder.mounts)) running.push(nameOf(present));
  }
  if (running.length === 0) return;
  throw new AppError(
    'in_use',
    `containers of project ${project} run with other anonymous volumes than those of the backup: stop ${few(running)} first, for example with "docker compose -p ${project} stop"`,
  );
}

interface Destination {
  /** Where the files of the project are now. */
  readonly directory: string;
  /** False for `--all`, which changes nothing that exists, and after a failure: a volume may be empty. */
  readonly replacesContainers: boolean;
}

/**
 * Can be repeated. Returns what the user should know.
 * @throws `in_use`, and `conflict` if another container has the name
 */
export async function createPlaceholders(
  ctx: Ctx,
  deps: BackupDeps,
  project: ProjectBackup,
  { directory, replacesContainers }: Destination,
): Promise<string[]> {
  const { engine } = deps;
  const notes: string[] = [];
  for (const placeholder of project.placeholders) {
    const { name, service } = placeholder;
    const mounts = await usableMounts(ctx, deps, project.name, placeholder.mounts);
    const unusable = placeholder.mounts.filter((one) => !mounts.includes(one));
    if (unusable.length > 0)
      notes.push(
        `service ${service} does not get ${describe(unusable)}: it is missing, or another project has it`,
      );

    const present = await findContainer(ctx, deps, project.name, placeholder);
    if (mounts.length === 0 || (present && hasAll(present, mounts))) continue;
    if (present && !replacesContainers && !isPlaceholder(present.Config)) {
      notes.push(
        `container ${nameOf(present)} stays as it is, without ${describe(mounts)}. To change that: docker openebs backup restore --project ${project.name}`,
      );
      continue;
    }
    const former = volumeMountsOf(present);
    const kept = former.filter((one) => !mounts.some(({ target }) => target === one.target));
    const spec = {
      ...specOf([...kept, ...mounts]),
      Image: await engine.ownImageId(ctx),
      Labels: labelsFor(project, directory, placeholder),
    };
    if (present) await engine.remove(ctx, 'containers', present.Id);
    await engine.create(ctx, 'containers', present ? nameOf(present) : name, spec);
    notes.push(
      `service ${service} gets ${describe(mounts)} from a placeholder container: run no "down" or prune before its first "up"`,
    );
    const displaced = former.filter(
      (one) => ![...kept, ...mounts].some(({ volume }) => volume === one.volume),
    );
    // With the whole name, because no container leads to it any more.
    for (const { target, volume } of displaced)
      notes.push(
        `what service ${service} had at ${target} stays in volume ${volume}, which a prune can delete`,
      );
  }
  return notes.map((note) => plain(note));
}

/** Docker would create a missing volume empty, and a forged backup could name that of another project. */
async function usableMounts(
  ctx: Ctx,
  { engine }: BackupDeps,
  project: string,
  mounts: readonly VolumeMount[],
): Promise<VolumeMount[]> {
  const isForeign = (owner: string | undefined) => owner !== undefined && owner !== project;
  const own = (await engine.list(ctx, 'volumes')).filter(({ Labels }) => !isForeign(Labels[PROJECT_LABEL]));
  const ofOthers = (await engine.list(ctx, 'containers'))
    .filter(({ Labels }) => isForeign(Labels[PROJECT_LABEL]))
    .flatMap(({ Mounts }) => Mounts.map(({ Name }) => Name));
  return mounts.filter(({ volume }) => own.some(({ Name }) => Name === volume) && !ofOthers.includes(volume));
}

/** Returns the container that Compose would take for this replica of the service. */
async function findContainer(
  ctx: Ctx,
  { engine }: BackupDeps,
  project: string,
  { number, service }: Placeholder,
): Promise<Container | null> {
  const found = (await engine.list(ctx, 'containers', projectFilter(project))).find(
    (one) => serviceOf(one) === service && numberOf(one) === number && !isOneOff(one),
  );
  return found ? engine.inspect(ctx, 'containers', found.Id) : null;
}

function volumeMountsOf(container: Container | null): VolumeMount[] {
  return (container?.Mounts ?? [])
    .filter(({ Type }) => Type === 'volume')
    .map(({ Destination, Name, RW }) => ({ volume: Name, target: Destination, isReadOnly: !RW }));
}

function hasAll(container: Container, mounts: readonly VolumeMount[]): boolean {
  const present = volumeMountsOf(container);
  return mounts.every(({ target, volume }) =>
    present.some((one) => one.target === target && one.volume === volume),
  );
}

function specOf(mounts: readonly VolumeMount[]): object {
  const Mounts = mounts.map(({ isReadOnly, target, volume }) => ({
    Type: 'volume',
    Source: volume,
    Target: target,
    ReadOnly: isReadOnly,
    VolumeOptions: { NoCopy: true },
  }));
  return {
    Entrypoint: ['/bin/sh', '-c', `echo '${MESSAGE}'; exit 1`],
    // A volume can cover the programs of the image.
    User: '65534:65534',
    HostConfig: { Mounts, NetworkMode: 'none', CapDrop: ['ALL'], SecurityOpt: ['no-new-privileges'] },
  };
}

function labelsFor(
  { name, source }: ProjectBackup,
  directory: string,
  { number, service }: Placeholder,
): Record<string, string> {
  const files = source.files.map((file) => path.resolve(directory, path.relative(source.directory, file)));
  return {
    [PROJECT_LABEL]: name,
    [NUMBER_LABEL]: number,
    [HASH_LABEL]: PLACEHOLDER_HASH,
    'com.docker.compose.service': service,
    'com.docker.compose.oneoff': 'False',
    // `docker compose ls --all` fails without this one.
    'com.docker.compose.project.config_files': files.join(','),
    'com.docker.compose.project.working_dir': directory,
  };
}

function describe(mounts: readonly VolumeMount[]): string {
  return mounts.map(({ target, volume }) => `volume ${shownNameOf(volume)} at ${target}`).join(', ');
}
