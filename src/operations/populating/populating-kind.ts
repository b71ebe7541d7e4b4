/**
 * Makes a kind of operation that populates one volume, new or existing. It runs on the host that stores the
 * volume.
 */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import type { OperationKind, RunningOperation } from '../operation.js';
import type { Operations } from '../operations.js';
import type { VolumeUsers } from '../volume-users.js';
import type { OperationRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { DockerClient } from '../../docker/client.js';
import type { VolumeDeps } from '../../volumes/deps.js';
import { ensureLabels, type LabelDeps } from '../../volumes/labels.js';
import { storingNode } from '../../volumes/records/volume.js';
import { mayAbandonLater, type Population, type Populator } from './populator.js';
import type { Parent } from '../../cluster/state/operation-record.js';

export interface PopulatingKindDeps extends Pick<VolumeDeps, 'node' | 'records'>, LabelDeps {
  readonly populator: Populator;
  readonly users: VolumeUsers;
  readonly operations: Operations;
  readonly engine: LabelDeps['engine'] & Pick<DockerClient, 'registerVolume'>;
}

const texts = z.record(z.string(), z.string());

const targetShape = z.union([
  z.object({
    isNew: z.literal(true),
    /** As the texts of `-o`. `node` and the like choose the host. */
    options: texts,
    /** What `docker volume inspect` shows on that host. Compose compares both with its files. */
    docker: z.object({ labels: texts, options: texts }).optional(),
    /** Its labels can have a secret, so they are not in `docker`: its host gets them with `readLabels`. */
    hasPrivateLabels: z.boolean().optional(),
  }),
  z.object({
    isNew: z.literal(false),
    /** Stops the containers that use the volume, and starts them again afterwards, also after a failure. */
    restart: z.boolean(),
  }),
]);

/** Asks for the operation, and is also its parameters. */
export interface PopulatingRequest<Source> {
  readonly volume: string;
  readonly target: z.infer<typeof targetShape>;
  /**
   * Says where the files come from. It must not contain secrets, nor a path of the host: any host can ask for
   * it.
   */
  readonly source: Source;
}

/** What a step of such a kind can use. The checkpoint belongs to the kind. */
export type RunningPopulation<Source> = RunningOperation<PopulatingRequest<Source>, Checkpoint>;

/** What distinguishes one such kind from another. */
export interface PopulatingDefinition<Source> {
  /** A noun that users read, such as `restore`. */
  readonly name: string;
  readonly source: z.ZodType<Source>;
  /** The name of the step that calls `populate`, such as `restoring the files`. */
  readonly step: string;
  /**
   * Writes the files into `directory`, a path on the host. After a crash it runs again, and finds a part of
   * them.
   */
  populate(ctx: Ctx, operation: RunningPopulation<Source>, directory: string): Promise<void>;
  /** Checks for failures early, before the containers of an existing volume are stopped. */
  check?(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void>;
  /** Returns the labels of a new volume that `hasPrivateLabels`. */
  readLabels?(ctx: Ctx, operation: RunningPopulation<Source>): Promise<Record<string, string>>;
  /** Changes the record of a new volume before that is written. */
  adapt?(volume: VolumeRecord, source: Source): VolumeRecord;
  /** Runs when the files are complete, and can be repeated. */
  finish?(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void>;
}

/** A kind of operation that populates a volume. */
export interface PopulatingKind<Source> extends OperationKind<PopulatingRequest<Source>, Checkpoint> {
  /**
   * Begins the operation, from any host. It finds most reasons for a failure first. If the same request is
   * running, it returns that.
   * @throws what `Populator.chooseHost` and `Operations.begin` throw; `in_use` if containers use the volume
   * and may not be restarted
   */
  begin(ctx: Ctx, request: PopulatingRequest<Source>, parent?: Parent): Promise<OperationRecord>;
}

/** The checkpoint of such an operation, and so also its result. */
const checkpointShape = z.object({
  /** The snapshot with the former data of an existing volume. */
  snapshot: z.string().optional(),
});
type Checkpoint = z.infer<typeof checkpointShape>;

export function populatingKind<Source>(
  deps: PopulatingKindDeps,
  definition: PopulatingDefinition<Source>,
): PopulatingKind<Source> {
  const steps = new PopulatingSteps(deps, definition);
  const kind: PopulatingKind<Source> = {
    name: definition.name,
    isForAnyHost: true,
    parameters: z.object({ volume: z.string(), target: targetShape, source: definition.source }),
    checkpoint: checkpointShape,
    queuesWhenBusy: true,
    steps: [
      { name: 'getting the volume', run: (ctx, operation) => steps.take(ctx, operation) },
      { name: 'preparing the volume', run: (ctx, operation) => steps.prepare(ctx, operation) },
      { name: definition.step, run: (ctx, operation) => steps.populate(ctx, operation) },
      { name: 'finishing', isPointOfNoReturn: true, run: (ctx, operation) => steps.finish(ctx, operation) },
    ],
    undo: (ctx, operation) => steps.undo(ctx, operation),
    undoRetry: { on: mayAbandonLater },
    async begin(ctx, request, parent) {
      const { volume, target } = request;
      const running = (await deps.operations.running(ctx)).find((one) =>
        isRepeatedBy(one, kind.name, request),
      );
      if (running !== undefined) return running;
      const node = await chooseHost(ctx, deps, request);
      const volumes = target.isNew ? [] : [volume];
      return deps.operations.begin(ctx, kind, {
        subject: volume,
        volumes,
        node,
        parameters: request,
        parent,
      });
    },
  };
  return kind;
}

function isRepeatedBy(
  operation: OperationRecord,
  kind: string,
  request: PopulatingRequest<unknown>,
): boolean {
  const isAdvancing = (operation.ending ?? 'succeeded') === 'succeeded';
  // The record has no fields that are undefined.
  const stored: unknown = JSON.parse(JSON.stringify(request));
  return isAdvancing && operation.kind === kind && isDeepStrictEqual(operation.parameters, stored);
}

async function chooseHost(
  ctx: Ctx,
  deps: PopulatingKindDeps,
  request: PopulatingRequest<unknown>,
): Promise<string> {
  const { volume: name, target } = request;
  if (target.isNew) return deps.populator.chooseHost(ctx, name, target.options);
  const volume = await deps.records.fetch(ctx, name);
  if (volume === null) throw new AppError('not_found', `volume ${name} does not exist`);
  await deps.users.check(ctx, [volume], target.restart);
  return storingNode(volume) ?? deps.node;
}

class PopulatingSteps<Source> {
  readonly #deps: PopulatingKindDeps;
  readonly #definition: PopulatingDefinition<Source>;

  constructor(deps: PopulatingKindDeps, definition: PopulatingDefinition<Source>) {
    this.#deps = deps;
    this.#definition = definition;
  }

  async take(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void> {
    const { populator, users } = this.#deps;
    const { target, source } = operation.parameters;
    if (target.isNew) {
      const adapt = (volume: VolumeRecord) => this.#definition.adapt?.(volume, source) ?? volume;
      return populator.create(ctx, this.#populationOf(operation), { options: target.options, adapt });
    }
    await this.#requireStoredHere(ctx, operation);
    await this.#definition.check?.(ctx, operation);
    await users.takeVolumes(ctx, operation, { restart: target.restart });
  }

  async prepare(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void> {
    const { engine, populator } = this.#deps;
    const { volume, target } = operation.parameters;
    if (target.isNew) {
      const { docker, hasPrivateLabels = false } = target;
      if (docker === undefined) return;
      const read = hasPrivateLabels ? await this.#definition.readLabels?.(ctx, operation) : undefined;
      const labels = read ?? docker.labels;
      const register = () => engine.registerVolume(ctx, volume, { ...docker, labels });
      await register();
      return ensureLabels(ctx, this.#deps, { name: volume, labels }, register);
    }
    const snapshot = await populator.reuse(ctx, this.#populationOf(operation));
    await operation.saveCheckpoint(ctx, { snapshot });
  }

  populate(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void> {
    return this.#deps.populator.write(ctx, this.#populationOf(operation), (directory) =>
      this.#definition.populate(ctx, operation, directory),
    );
  }

  async finish(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void> {
    const { snapshot } = operation.checkpoint();
    const kept = `the replaced data is kept as ${operation.parameters.volume}@${snapshot ?? ''}`;
    await this.#deps.populator.complete(ctx, this.#populationOf(operation));
    if (snapshot !== undefined) await operation.remark(ctx, kept);
    await this.#definition.finish?.(ctx, operation);
    const problems = await operation.containers.resume(ctx);
    if (problems.length > 0)
      throw new AppError('conflict', `the files are complete, and ${kept}. But ${problems.join('. Also, ')}`);
  }

  async undo(ctx: Ctx, operation: RunningPopulation<Source>): Promise<void> {
    await this.#deps.populator.abandon(ctx, this.#populationOf(operation));
  }

  /** The volume may have moved while the operation was queued. */
  async #requireStoredHere(ctx: Ctx, { parameters }: RunningPopulation<Source>): Promise<void> {
    const { node, records } = this.#deps;
    const volume = await records.fetchRecord(ctx, parameters.volume);
    if (volume !== null && (storingNode(volume) ?? node) === node) return;
    throw new AppError('conflict', `volume ${parameters.volume} has moved meanwhile: repeat the command`);
  }

  #populationOf({ id, parameters }: RunningPopulation<Source>): Population {
    return { operation: id, kind: this.#definition.name, volume: parameters.volume };
  }
}
