/**
 * The operation that proves the backup of a project. It restores all of it from the repository into one
 * temporary volume, starts confined containers on that, waits for their health checks, and removes
 * everything.
 *
 * INVARIANTS
 * - It reads nothing of the real project, and changes nothing of it.
 * - It pulls no image. By schedule, it runs only images that the project on this host names too.
 * - Its containers see only copies: they mount no other path of the host, and no link in a backup leads to
 *   one.
 * - The containers, the network and the volume are deleted however the operation ends.
 */
import path from 'node:path';
import { z } from 'zod';
import type { OperationRecord } from '../../../cluster/state/records.js';
import { poolPattern } from '../../../config/values.js';
import { type Ctx, withDeadline } from '../../../context.js';
import type { Jobs } from '../../../dataplane/jobs/jobs.js';
import type { DockerClient } from '../../../docker/client.js';
import { startContainers } from '../../../docker/lifecycle.js';
import { inDependencyOrder, type SavedContainer } from '../../../docker/saved-container.js';
import { AppError } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { formatSize } from '../../../lib/size.js';
import { sleep } from '../../../lib/sleep.js';
import { few, plain } from '../../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { mayAbandonLater, type Population } from '../../../operations/populating/populator.js';
import type { Core } from '../../core.js';
import type { ManifestFiles } from '../../projects/manifest-files.js';
import { isProjectName, parseProjectName } from '../../projects/manifest.js';
import { repositoryOf } from '../../projects/observation.js';
import { hasNoData } from '../../projects/places/places.js';
import type { Backup, ProjectDescription } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { chooseBackups, withoutNamesakes } from '../restore/choice.js';
import { readProjectDescription } from '../restore/descriptions.js';
import type { Reports } from '../watch/reports.js';
import { withinHalfOfPool } from '../watch/verification-space.js';
import type { VerificationDeps } from '../watch/verification.js';
import { lineageOf } from '../backup-plan.js';
import {
  type Confinement,
  confinedSpec,
  type Copy,
  forStart,
  NETWORK_SPEC,
  networkOwnerOf,
  obstacleOf,
  REHEARSAL_LABEL,
} from './confinement.js';
import {
  changeSummary,
  knownSummary,
  type ProjectBackupSummary,
  type ProjectSummaries,
} from './summaries.js';

export interface RehearsalDeps extends Omit<VerificationDeps, 'reports'>, Pick<Core, 'defaults'> {
  readonly engine: DockerClient;
  readonly jobs: Jobs;
  readonly files: Pick<ManifestFiles, 'findDefinition' | 'findState'>;
  readonly summaries: ProjectSummaries;
  readonly reports: Pick<Reports, 'rehearsed'>;
  /** How long a container without a health check must keep running. */
  readonly settleMs: number;
}

export interface RehearsalRequest {
  readonly project: string;
  readonly repository?: string | undefined;
  /** The pool for the temporary volume. */
  readonly pool?: string | undefined;
  readonly isScheduled: boolean;
}

const REHEARSAL = 'rehearsal';
/** The record of an operation must stay small. */
const MAX_RESULTS = 40;

const parametersShape = z.object({
  project: z.string().refine(isProjectName),
  repository: z.string(),
  pool: z.string().regex(poolPattern),
  isScheduled: z.boolean(),
});
type Parameters = z.infer<typeof parametersShape>;

const checkpointShape = z.object({
  /** How long it took until the project ran. */
  seconds: z.number().optional(),
  /** The services that it has not started. */
  skipped: z.array(z.string()).default([]),
  results: z.array(z.string()).default([]),
  isFailureReported: z.boolean().default(false),
});
type Checkpoint = z.infer<typeof checkpointShape>;
type Running = RunningOperation<Parameters, Checkpoint>;

/** One backup, and where its copy is in the temporary volume. */
interface Part {
  readonly backup: Backup;
  /** The name of a volume, or a path, as the containers mount it. */
  readonly sources: readonly string[];
  readonly directory: string;
  readonly isFile: boolean;
}

const HEALTH_MS = 15 * 60_000;
const POLL_MS = 250;
const MAX_RESTARTS = 10;
/** Their names must fit into a record. */
const MAX_SKIPPED = 50;
const BLOCK_BYTES = 4096;
/** The temporary volume is thin, so this room for the applications costs nothing. */
const SPARE_BYTES = 2 * 2 ** 30;
const RETRY = { on: mayAbandonLater };
/**
 * Makes a directory for each part, and copies the files of the definition. Only root can enter the volume,
 * because a backup can have devices and setuid programs.
 */
const PREPARE =
  'cd /data; chmod 700 .; mkdir "$@"; if [ -d /files ]; then cp -a /files .; find files -type d -exec chmod 755 {} +; fi';

export class Rehearsals {
  readonly #deps: RehearsalDeps;

  readonly kind: OperationKind<Parameters, Checkpoint> = {
    name: REHEARSAL,
    parameters: parametersShape,
    checkpoint: checkpointShape,
    steps: [
      {
        name: 'restoring and starting',
        retry: { ...RETRY, attempts: 3 },
        run: (ctx, one) => this.#rehearse(ctx, one),
      },
      { name: 'finishing', isPointOfNoReturn: true, retry: RETRY, run: (ctx, one) => this.#finish(ctx, one) },
    ],
    undo: (ctx, one) => this.#undo(ctx, one),
    undoRetry: RETRY,
  };

  constructor(deps: RehearsalDeps) {
    this.#deps = deps;
  }

  /**
   * Begins a rehearsal on this host, or returns the one that is running.
   * @throws `not_found` if the repository does not exist; what `Populator.chooseHost` throws
   */
  async begin(ctx: Ctx, request: RehearsalRequest): Promise<OperationRecord> {
    const { defaults, files, node, operations, populator, repositories, summaries } = this.#deps;
    const { isScheduled, pool = defaults.pool } = request;
    const project = parseProjectName(request.project);
    const running = (await operations.runningOf(ctx, this.kind)).find(
      (one) => one.node === node && one.parameters.project === project,
    );
    if (running) return running;
    const state = await files.findState(project);
    const last = state && knownSummary(summaries, { id: state.id, name: project, node }).last;
    const { name: repository } = await repositories.get(ctx, request.repository ?? last?.repository);
    await populator.chooseHost(ctx, `rehearse-${project}`, {
      size: '16M',
      fs: 'ext4',
      provision: 'thin',
      node,
      pool,
    });
    return operations.begin(ctx, this.kind, {
      subject: project,
      volumes: [],
      node,
      parameters: { project, repository, pool, isScheduled },
    });
  }

  async #rehearse(ctx: Ctx, operation: Running): Promise<void> {
    const { node, pools, populator, records, repositories } = this.#deps;
    const { pool } = operation.parameters;
    await this.#cleanUp(ctx, operation);
    const begun = performance.now();
    const repository = await repositories.get(ctx, operation.parameters.repository);
    const { description, parts, time } = await this.#choose(ctx, operation, repository);
    const bytes = parts.reduce(
      (sum, { backup }) => sum + backup.sizeBytes + backup.fileCount * BLOCK_BYTES,
      0,
    );
    const size = `${String(Math.ceil((2 * bytes + SPARE_BYTES) / 2 ** 30))}G`;
    const options = { size, fs: 'xfs', provision: 'thin', backup: 'none', snapshots: 'none', pool };
    await withinHalfOfPool(
      ctx,
      { pool: pools.of(pool), host: records.nodeName(node), bytes },
      async (guarded) => {
        await populator.create(guarded, populationOf(operation), { options });
        await populator.write(guarded, populationOf(operation), async (top) => {
          await this.#restore(guarded, operation, { description, parts, repository, top });
          const restored = performance.now();
          try {
            const services = await this.#start(guarded, operation, { description, parts, top });
            const [seconds, startSeconds] = [secondsSince(begun), secondsSince(restored)];
            const what = `the backup of ${time} (${formatSize(bytes)}) ran after ${String(seconds)} s, of which the start took ${String(startSeconds)} s`;
            await operation.saveCheckpoint(guarded, {
              seconds,
              results: [what, ...services].slice(0, MAX_RESULTS),
            });
          } finally {
            // The volume cannot be unmounted before.
            await this.#removeContainers({ ...ctx, signal: new AbortController().signal }, operation);
          }
        });
      },
    );
  }

  /** Chooses as `backup restore --project` does. */
  async #choose(ctx: Ctx, { parameters: { project } }: Running, repository: Repository) {
    const { files, records, restic } = this.#deps;
    const state = await files.findState(project);
    const presentOf = (name: string) => {
      const volume = records.readableVolume(name);
      return volume === null ? undefined : { lineage: lineageOf(volume), source: volume.id };
    };
    // Another host can have a project with the same name, whose backups prove nothing about this one.
    const backups = withoutNamesakes(await restic.list(ctx, repository), project, state?.lineage).filter(
      ({ lineage, type }) => state === null || type !== 'directory' || lineage === state.lineage,
    );
    const chosen = chooseBackups(
      { repository: repository.name, backups, nowMs: Date.now(), presentOf },
      { project, ids: [] },
    );
    const [backup] = chosen.projects;
    const description = backup && (await readProjectDescription(ctx, { restic, repository, backup }));
    if (!description?.objects || description.objects.containers.length === 0)
      throw new AppError(
        'not_found',
        `repository ${repository.name} has no containers of project ${project}: start it, and run "docker openebs backup create --project ${project}"`,
      );
    const parts = (description.places ?? []).flatMap(
      ({ backup: name, isFile = false, isLeftOut, kind, source, volume }, index): Part[] => {
        const found =
          kind === 'volume'
            ? chosen.volumes.find((one) => one.name === source)
            : chosen.directories.find((one) => one.name === name);
        if (isLeftOut || (kind !== 'volume' && name === undefined)) return [];
        if (found)
          return [{ backup: found, sources: [source, volume ?? source], directory: String(index), isFile }];
        throw new AppError(
          'not_found',
          `repository ${repository.name} has no backup of ${plain(source)}, which project ${project} needs`,
        );
      },
    );
    return { description, parts, time: backup?.time ?? '' };
  }

  async #restore(
    ctx: Ctx,
    operation: Running,
    { description, parts, repository, top }: Restoration & { readonly repository: Repository },
  ): Promise<void> {
    const { jobs, restic } = this.#deps;
    const files = description.configuration.files.flatMap(({ copy, path: file }) =>
      copy === null
        ? []
        : {
            ...copy,
            mode: copy.mode & 0o777,
            path: `/files${path.resolve('/', file)}`,
            content: Buffer.from(copy.base64, 'base64'),
          },
    );
    const { code, errors } = await jobs.run(ctx, {
      name: `rehearse-${operation.id}`,
      command: ['sh', '-ec', PREPARE, 'rehearse', 'none', ...parts.map(({ directory }) => directory)],
      files,
      mounts: [{ source: top, target: '/data', isReadOnly: false }],
      capabilities: ['CHOWN', 'DAC_OVERRIDE', 'FOWNER'],
    });
    if (code !== 0)
      throw new AppError('conflict', `cannot write the files of the project: ${plain(errors[0] ?? '')}`);
    for (const { backup, directory, isFile, sources } of parts) {
      const [entry] = isFile
        ? await restic.listFiles(ctx, repository, backup.id, [`/${path.basename(sources[0] ?? '')}`])
        : [];
      // Docker would follow a link on the host.
      if (isFile && entry?.type !== 'file')
        throw new AppError('conflict', `backup ${backup.id.slice(0, 8)} lacks its file`);
      await restic.restore(ctx, repository, {
        id: backup.id,
        dataDirectory: path.join(top, directory),
        onProgress(doneBytes, totalBytes) {
          operation.reportProgress(doneBytes, totalBytes, `restoring ${backup.name}`);
        },
      });
    }
  }

  /** Returns what users should know about the services. */
  async #start(ctx: Ctx, operation: Running, restoration: Restoration): Promise<string[]> {
    const { engine } = this.#deps;
    const { images, obstacles } = await this.#chooseContainers(ctx, operation, restoration.description);
    const skipped = Array.from(obstacles, ([service, why]) => `not started: ${service}, because ${why}`);
    await operation.saveCheckpoint(ctx, { skipped: [...obstacles.keys()].slice(0, MAX_SKIPPED) });
    const containers = [...images.keys()];
    if (containers.length === 0)
      throw new AppError(
        'conflict',
        `the data was restored, but no service can start: ${skipped.join('; ')}`,
      );
    const network = `openebs-rehearsal-${operation.id}`;
    const confinement: Confinement = {
      operation: operation.id,
      network,
      containers,
      copyOf: (source) => copyOf(restoration, source),
      isOfHost: hasNoData,
    };
    await engine.create(ctx, 'networks', network, {
      ...NETWORK_SPEC,
      Labels: { [REHEARSAL_LABEL]: operation.id },
    });
    for (const [container, image] of images) {
      const { name } = forStart(confinement, container);
      await engine.create(ctx, 'containers', name, confinedSpec(confinement, container, image));
      for (const { base64, path: file } of container.copiedFiles)
        await engine.writeFile(ctx, name, file, Buffer.from(base64, 'base64'));
    }
    await failPoint('after rehearsal has created its containers');
    operation.reportProgress(0, 0, 'waiting for the health checks');
    const started = containers.map((container) => forStart(confinement, container));
    const limited = withDeadline(ctx, HEALTH_MS);
    try {
      await startContainers(limited, engine, started);
      const unchecked = await this.#awaitHealth(limited, started);
      const checked = [...new Set(started.map(({ service }) => service))].filter(
        (service) => !unchecked.includes(service),
      );
      return [
        ...(checked.length > 0 ? [`healthy: ${few(checked, 20)}`] : []),
        ...(unchecked.length > 0 ? [`started, without a health check: ${few(unchecked, 20)}`] : []),
        ...skipped,
      ];
    } catch (cause) {
      ctx.signal.throwIfAborted();
      const why = limited.signal.aborted
        ? 'the health checks have not passed within 15 minutes'
        : AppError.from(cause).message;
      throw new AppError(
        'conflict',
        [`the data was restored, but ${plain(why)}. A rehearsal has no network`, ...skipped].join('; '),
        { cause },
      );
    }
  }

  /** Returns the ID of the image of each container that can start, and why each other service cannot. */
  async #chooseContainers(
    ctx: Ctx,
    { parameters: { isScheduled, project } }: Running,
    { objects }: ProjectDescription,
  ) {
    const { engine, files } = this.#deps;
    const all = inDependencyOrder(objects?.containers ?? []);
    const named = ((await files.findDefinition(project))?.containers ?? []).map(({ image }) =>
      repositoryOf(image.reference),
    );
    // A job that has ended, such as a migration, has done its work in the data.
    const wanted = all.some(({ wasRunning }) => wasRunning)
      ? all.filter(({ wasRunning }) => wasRunning)
      : all;
    const images = new Map<SavedContainer, string>();
    const obstacles = new Map<string, string>();
    for (const container of wanted) {
      const { digest, id, reference } = container.image;
      const image =
        (await engine.inspect(ctx, 'images', id)) ??
        (await engine.inspect(ctx, 'images', digest ?? reference));
      const isNamed = [...(image?.RepoTags ?? []), ...(image?.RepoDigests ?? [])].some(
        (one) => named.includes(repositoryOf(one)) || one.startsWith(`openebs-kept:${project}.`),
      );
      const isOwn =
        isNamed ||
        (await files.findDefinition(project))?.containers.some((one) => one.image.id === image?.Id) === true;
      const obstacle =
        obstacleOf(container) ??
        (networkOwnerOf(container, [...images.keys()]) === undefined
          ? 'it uses the network of a container that does not start'
          : null) ??
        (image === null ? `this host lacks its image: docker pull ${digest ?? reference}` : null) ??
        (isScheduled && !isOwn ? `the project no longer uses its image ${reference}` : null);
      if (obstacle === null && image) images.set(container, image.Id);
      else obstacles.set(plain(container.service), plain(obstacle ?? ''));
    }
    return { images, obstacles };
  }

  /**
   * Returns the services without a health check.
   * @throws `conflict` if a container is unhealthy, or keeps failing
   */
  async #awaitHealth(ctx: Ctx, containers: readonly SavedContainer[]): Promise<string[]> {
    const { engine, settleMs } = this.#deps;
    for (;;) {
      const unchecked = new Set<string>();
      let isSettled = true;
      for (const { name, service } of containers) {
        const inspected = await engine.inspect(ctx, 'containers', name);
        if (inspected === null)
          throw new AppError('conflict', `the container of service ${service} was removed`);
        const { ExitCode, Health, Restarting, Running, StartedAt } = inspected.State;
        const hasFailed = inspected.RestartCount >= MAX_RESTARTS || (!Running && ExitCode !== 0);
        if (hasFailed)
          throw new AppError(
            'conflict',
            `service ${service} keeps exiting${ExitCode === 0 ? '' : ` with code ${String(ExitCode)}`}`,
          );
        if (Running && !Restarting && Health.Status === 'unhealthy')
          throw new AppError('conflict', `service ${service} is unhealthy`);
        if (!Running && Health.Status !== '')
          throw new AppError('conflict', `service ${service} has exited before its health check passed`);
        if (Health.Status === '') unchecked.add(service);
        const hasRunLong = !Running || Date.now() - Date.parse(StartedAt) >= settleMs;
        isSettled &&= !Restarting && (Health.Status === '' ? hasRunLong : Health.Status === 'healthy');
      }
      if (isSettled) return [...unchecked];
      await sleep(POLL_MS, ctx.signal);
      ctx.signal.throwIfAborted();
    }
  }

  async #removeContainers(ctx: Ctx, { id }: Running): Promise<void> {
    const { engine } = this.#deps;
    const filter = { label: [`${REHEARSAL_LABEL}=${id}`] };
    const containers = await engine.list(ctx, 'containers', filter);
    await Promise.all(containers.map(({ Id }) => engine.stopContainer(ctx, Id)));
    for (const { Id, Mounts } of containers) {
      await engine.remove(ctx, 'containers', Id);
      // The engine has made these for paths that the image declares as volumes.
      for (const { Name } of Mounts.filter(({ Type }) => Type === 'volume'))
        await engine.remove(ctx, 'volumes', Name);
    }
    for (const { Id } of await engine.list(ctx, 'networks', filter)) await engine.remove(ctx, 'networks', Id);
  }

  async #cleanUp(ctx: Ctx, operation: Running): Promise<void> {
    await this.#removeContainers(ctx, operation);
    await this.#deps.populator.abandon(ctx, populationOf(operation));
  }

  async #finish(ctx: Ctx, operation: Running): Promise<void> {
    const { results, seconds = 0, skipped } = operation.checkpoint();
    await this.#cleanUp(ctx, operation);
    await this.#report(ctx, operation, {
      rehearsal: { at: new Date().toISOString(), seconds, skipped },
      rehearsalFailure: undefined,
    });
    await this.#deps.reports.rehearsed(ctx, operation.parameters.project, {
      isSuccess: true,
      text: results.join('; '),
    });
    await operation.remark(ctx, ...results);
  }

  async #undo(ctx: Ctx, operation: Running): Promise<void> {
    const { failure: reason, parameters } = operation;
    // The runner retries the clean-up, which must not send the notifications again each time.
    if (reason !== null && !operation.checkpoint().isFailureReported) {
      await this.#report(ctx, operation, {
        rehearsalFailure: { at: new Date().toISOString(), reason: reason.slice(0, 1000) },
      });
      await this.#deps.reports.rehearsed(ctx, parameters.project, { isSuccess: false, text: reason });
      await operation.saveCheckpoint(ctx, { isFailureReported: true });
    }
    await this.#cleanUp(ctx, operation);
  }

  /** A host that has only the repository has no project to report on. */
  async #report(
    ctx: Ctx,
    { parameters: { project } }: Running,
    changes: Partial<ProjectBackupSummary>,
  ): Promise<void> {
    const state = await this.#deps.files.findState(project);
    if (state)
      await changeSummary(ctx, this.#deps, { id: state.id, name: project }, (now) => ({
        ...now,
        ...changes,
      }));
  }
}

interface Restoration {
  readonly description: ProjectDescription;
  readonly parts: readonly Part[];
  /** The path of the temporary volume on the host. */
  readonly top: string;
}

function copyOf({ description, parts, top }: Restoration, source: string): Copy | null {
  const part = parts.find(({ sources }) => sources.includes(source));
  // Only the first name was checked for a link.
  const name = part?.isFile ? path.basename(part.sources[0] ?? '') : '';
  if (part) return { path: path.join(top, part.directory, name), isReadOnly: false };
  const isFile = description.configuration.files.some(
    ({ copy, mount, path: file }) => copy !== null && [file, mount].includes(source),
  );
  // A container could otherwise replace the source of another mount with a link.
  return isFile ? { path: path.join(top, 'files', path.resolve('/', source)), isReadOnly: true } : null;
}

function populationOf({ id }: Running): Population {
  return { operation: id, kind: REHEARSAL, volume: `rehearse-${id}` };
}

function secondsSince(begun: number): number {
  return Math.ceil((performance.now() - begun) / 1000);
}
