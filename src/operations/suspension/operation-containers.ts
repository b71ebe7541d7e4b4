/** What a step can do with the containers of users, on this host and on others. */
import { z } from 'zod';
import type { LinkCalls, LinkRoutes, RequestRoute } from '../../cluster/link/link.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import type { SavedContainer, SavedNetwork } from '../../docker/saved-container.js';
import { AppError } from '../../errors.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import type { DockerObjects } from './pins.js';
import type { Resumption, SuspendOptions } from './suspension.js';
import type { Suspensions, UsersRequest } from './suspensions.js';

const suspendRoute: RequestRoute<UsersRequest, null> = {
  name: 'suspend-volume-users',
  action: 'stop the containers on',
  input: z.object({
    operation: z.string(),
    volumes: z.array(z.string()).min(1),
    only: z.array(z.string()).optional(),
    isExclusive: z.boolean().optional(),
  }),
  output: z.null(),
};

/** Takes the ID of an operation. */
const resumeRoute: RequestRoute<string, Resumption> = {
  name: 'resume-volume-users',
  action: 'start the containers on',
  input: z.string(),
  output: z.object({ problems: z.array(z.string()), notes: z.array(z.string()) }),
};

/** Lets the operations of other hosts suspend and resume the users of their volumes on this one. */
export function serveSuspensions(life: Ctx, link: LinkRoutes, suspensions: Suspensions): void {
  link.serveRequest(life, suspendRoute, (_caller, { input }) =>
    suspensions.suspendUsers(input).then(() => null),
  );
  link.serveRequest(life, resumeRoute, (_caller, { input }) => suspensions.resumeUsers(input));
}

export interface OperationContainersDeps {
  /** This host. */
  readonly node: string;
  readonly link: LinkCalls;
  readonly records: VolumeRecords;
  readonly operations: {
    change(ctx: Ctx, id: string, change: (now: OperationRecord) => OperationRecord): Promise<unknown>;
  };
  readonly suspensions: Suspensions;
}

/** The containers of one operation. Each method can be repeated. */
export class OperationContainers {
  readonly #deps: OperationContainersDeps;
  readonly #id: string;
  #nodes: readonly string[];
  #notes: readonly string[];
  #isSettled: boolean;

  constructor(deps: OperationContainersDeps, { id, suspendedOn = [], containerNotes = [] }: OperationRecord) {
    this.#deps = deps;
    this.#id = id;
    this.#nodes = suspendedOn;
    this.#notes = containerNotes;
    this.#isSettled = suspendedOn.length === 0;
  }

  /** True if no host has containers or pins of the operation, or if a step has reported on them. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  /** What users should know about containers that `resume` has found missing. */
  get notes(): readonly string[] {
    return this.#notes;
  }

  /**
   * Stops the running users of reserved volumes on any host. They keep their restart policies, because the
   * hold of the volumes decides whether they can run.
   * @throws `in_use` if one cannot be restarted: then it stops none
   */
  async suspendUsers(ctx: Ctx, node: string, users: Omit<UsersRequest, 'operation'>): Promise<void> {
    await this.#addNode(ctx, node);
    await this.#deps.link.request(ctx, node, suspendRoute, { ...users, operation: this.#id });
  }

  /** Stops containers of this host. Those with `wasRunning` resume later. */
  async suspend(
    ctx: Ctx,
    containers: readonly SavedContainer[],
    options: SuspendOptions = {},
  ): Promise<void> {
    await this.#addNode(ctx, this.#deps.node);
    await this.#deps.suspensions.suspend(ctx, this.#id, containers, options);
  }

  /**
   * Keeps those of these volumes that have a path on this host from it, until `resume`.
   * @throws `in_use` while a container runs with such a path
   */
  async unmountPaths(ctx: Ctx, volumes: readonly string[]): Promise<void> {
    await this.#addNode(ctx, this.#deps.node);
    await this.#deps.suspensions.use(this.#id, (suspension) => suspension.unmountPaths(ctx, volumes));
  }

  /**
   * Protects additional images and volumes of this host from prunes until `resume`. Those of suspended
   * containers are already protected.
   */
  async pin(ctx: Ctx, objects: DockerObjects): Promise<void> {
    await this.#addNode(ctx, this.#deps.node);
    await this.#deps.suspensions.use(this.#id, (suspension) => suspension.pin(ctx, objects));
  }

  /** Lets the operation remove these volumes. */
  unpin(ctx: Ctx, volumes: readonly string[]): Promise<void> {
    return this.#deps.suspensions.use(this.#id, (suspension) => suspension.unpin(ctx, volumes));
  }

  /** Returns the suspended containers of this host, without those that users have removed or replaced. */
  list(ctx: Ctx): Promise<SavedContainer[]> {
    return this.#deps.suspensions.use(this.#id, (suspension) => suspension.containers(ctx));
  }

  /**
   * Registers these containers as the replacements of this host's suspended ones, which the caller removes.
   * `resume` creates any that do not exist.
   * @param networks the networks of the replacements, in case a prune has already removed them
   */
  async replace(
    ctx: Ctx,
    successors: readonly SavedContainer[],
    networks: readonly SavedNetwork[] = [],
  ): Promise<void> {
    await this.#addNode(ctx, this.#deps.node);
    await this.#deps.suspensions.use(this.#id, (suspension) => suspension.replace(ctx, successors, networks));
  }

  /** Like `replace`, but only for the suspended containers with the same names. The others stay. */
  replaceSome(ctx: Ctx, successors: readonly SavedContainer[]): Promise<void> {
    return this.#deps.suspensions.use(this.#id, (suspension) => suspension.replaceSome(ctx, successors));
  }

  /** Saves the own files of suspended containers of this host, for their successors with the same image. */
  keepFiles(ctx: Ctx, containers: readonly SavedContainer[]): Promise<void> {
    return this.#deps.suspensions.use(this.#id, (suspension) => suspension.keepFiles(ctx, containers));
  }

  /** Says that the suspended containers of this host must never run again, because another host runs them. */
  async handOver(ctx: Ctx): Promise<void> {
    await this.#deps.suspensions.use(this.#id, (suspension) => suspension.end(ctx));
    this.#isSettled = true;
  }

  /**
   * Lets the containers run again on all hosts, also after a `danger`. Does not wait for a host that is
   * unavailable.
   * @returns a sentence for each container that does not run. The caller must tell the user
   */
  resume(ctx: Ctx): Promise<string[]> {
    return this.#resume(ctx, { isSafe: true });
  }

  /** Like `resume`, but containers with a `danger` stay stopped. */
  settle(ctx: Ctx): Promise<string[]> {
    return this.#resume(ctx, { isSafe: false });
  }

  async #resume(ctx: Ctx, { isSafe }: { readonly isSafe: boolean }): Promise<string[]> {
    const { node, operations, suspensions } = this.#deps;
    const here = () =>
      suspensions.use(this.#id, async (suspension) => {
        if (isSafe) await suspension.endDanger(ctx);
        return suspension.resume(ctx);
      });
    const all = await Promise.all(
      this.#nodes.map((one) => (one === node ? here() : this.#resumeOn(ctx, one))),
    );
    const containerNotes = [...new Set([...this.#notes, ...all.flatMap(({ notes }) => notes)])];
    if (containerNotes.length > this.#notes.length)
      await operations.change(ctx, this.#id, (now) => ({ ...now, containerNotes }));
    this.#notes = containerNotes;
    this.#isSettled = true;
    return all.flatMap((one) => one.problems);
  }

  async #resumeOn(ctx: Ctx, node: string): Promise<Resumption> {
    const { link, records } = this.#deps;
    const host = records.nodeName(node);
    const placed = (text: string) => `on host ${host}, ${text}`;
    try {
      const { notes, problems } = await link.request(ctx, node, resumeRoute, this.#id);
      return { notes: notes.map(placed), problems: problems.map(placed) };
    } catch (reason) {
      ctx.signal.throwIfAborted();
      const problem = `${AppError.from(reason).message}. Host ${host} starts its containers as soon as it can`;
      return { notes: [], problems: [problem] };
    }
  }

  async #addNode(ctx: Ctx, node: string): Promise<void> {
    this.#isSettled = false;
    if (this.#nodes.includes(node)) return;
    const suspendedOn = [...this.#nodes, node];
    await this.#deps.operations.change(ctx, this.#id, (now) => ({ ...now, suspendedOn }));
    this.#nodes = suspendedOn;
  }
}
