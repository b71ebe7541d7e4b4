/**
 * Runs the commands for the replicated pool `safe` on host one, against the model of Ceph. There is no
 * runner: each step runs once, and a command rejects with the error of its step.
 * pool-cluster.ts has a runner.
 */
import type { CephPoolRecord } from '../../../../src/cluster/state/ceph-pool-record.js';
import type { NodeRecord, OperationRecord, VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { Entry } from '../../../../src/cluster/state/state.js';
import type { OperationKind, RunningOperation } from '../../../../src/operations/operation.js';
import type { CephAdmin } from '../../../../src/services/replication/ceph/admin.js';
import type { Daemon } from '../../../../src/services/replication/ceph/configuration.js';
import type { CephState } from '../../../../src/services/replication/ceph/state.js';
import type { MemberFile } from '../../../../src/services/replication/member/member-file.js';
import type { CallHost, Copy, DaemonProblem } from '../../../../src/services/replication/member/routes.js';
import { type PoolDeps, ReplicatedPool } from '../../../../src/services/replication/pool.js';
import { type PoolRecord, settingsShape } from '../../../../src/services/replication/record.js';
import { PoolRequests } from '../../../../src/services/replication/requests.js';
import type { PoolObservation } from '../../../../src/services/replication/observation.js';
import { stub } from '../../../support/stub.js';
import { createMemoryState } from '../../memory-state.js';
import { ctx } from '../../volume-host.js';
import { ModelCeph, SECRET } from './ceph.js';
import type { ChangeDeps } from '../../../../src/services/replication/changes/change.js';

export const THREE = ['one', 'two', 'three'];
export const FOUR = [...THREE, 'four'];
const QUESTIONS = ['report', 'loadImage', 'findBlockers', 'listen', 'connect', 'maxSize'];

export class ModelPool {
  /** The hosts that are in the cluster. */
  readonly nodes = new Set([...FOUR, 'five']);
  readonly ceph = new ModelCeph([...this.nodes]);
  readonly state = createMemoryState();
  /** The record with which hosts use the volumes. */
  registered: CephPoolRecord | null = null;
  isDefault = false;
  /** The monitors of the last login to Ceph. */
  monitorsTried: readonly string[] = [];
  volumes: VolumeRecord[] = [];
  trash: VolumeRecord[] = [];
  /** The operations that other hosts run. */
  others: OperationRecord[] = [];
  ownFile: MemberFile | null = null;
  remarks: readonly string[] = [];
  /** The calls that have changed a host, such as `erase two` or `upgrade two mon`. */
  readonly changes: string[] = [];
  /** Runs before each step with its name, and before each call of a host with its entry for `changes`. */
  before: (event: string) => unknown = () => undefined;
  /** Changes what Ceph says. */
  distort: (state: CephState) => Partial<CephState> = () => ({});
  #entry: Entry | null = null;

  readonly #call: CallHost = async (caller, node, name, input) => {
    const event = [name, node, ...(input !== null && 'daemon' in input ? [input.daemon] : [])].join(' ');
    await this.before(event);
    const output = await this.ceph.call(caller, node, name, input);
    if (!QUESTIONS.includes(name)) this.changes.push(event);
    return output;
  };

  readonly admin: CephAdmin = {
    ...this.ceph.admin,
    observe: async (caller) => {
      const state = await this.ceph.admin.observe(caller);
      return { ...state, ...this.distort(state) };
    },
  };

  readonly #records: ChangeDeps['records'] = stub({
    nodeName: (node) => node,
    nodeRecords: () => [...this.nodes].map((id) => stub<NodeRecord>({ id })),
    volumes: () => this.volumes,
    trash: stub<ChangeDeps['records']['trash']>({
      all: () =>
        this.trash.map((volume) => ({
          volume,
          deletion: volume.deletion!,
          isUnchanged: { key: '', absent: true as const },
        })),
    }),
    cephPools: stub<ChangeDeps['records']['cephPools']>({
      fetch: () => Promise.resolve(this.registered),
      write: (_ctx, [record = null]) => Promise.resolve((this.registered = record) !== null),
    }),
  });

  readonly pool = new ReplicatedPool({
    cache: stub<PoolDeps['cache']>({
      refresh: async (caller, key) => (this.#entry = await this.state.get(caller, key)),
      list: () => (this.#entry ? [this.#entry] : []),
      record: () => Promise.resolve(),
    }),
    ownState: this.state,
    records: this.#records,
    call: this.#call,
    ownFile: () => Promise.resolve(this.ownFile),
    connect: ({ monitors }) => {
      this.monitorsTried = monitors;
      return this.admin;
    },
  });

  readonly deps = stub<ChangeDeps>({
    node: 'one',
    pool: this.pool,
    call: this.#call,
    records: this.#records,
    ownFile: () => Promise.resolve(this.ownFile),
    operations: stub({
      running: () => Promise.resolve(this.others),
      runningOf: () => Promise.resolve([]),
      begin: (_ctx, kind, { parameters }) => this.#run(kind, parameters),
    }),
    cephPools: stub({
      has: () => this.registered !== null,
      rejectIfNameIsTaken: () => undefined,
      checkAllHere: () => Promise.resolve({}),
      create: (_ctx, { fsid, isDefault, monitors, name }) => {
        this.isDefault = isDefault === true;
        this.registered = stub<CephPoolRecord>({ name, fsid, monitors });
        return Promise.resolve([]);
      },
      remove: () => {
        this.registered = null;
        return Promise.resolve('');
      },
    }),
    events: stub({ note: () => undefined }),
    tools: stub({ newKey: () => Promise.resolve(SECRET) }),
    readClock: () => Promise.resolve(Date.now()),
    measureDisk: () => Promise.resolve(6000),
    pollMs: 0,
  });

  readonly requests = new PoolRequests(this.deps);

  static async on(nodes: readonly string[]): Promise<ModelPool> {
    const model = new ModelPool();
    await model.create(nodes);
    model.changes.length = 0;
    return model;
  }

  create(nodes: readonly string[], name = 'safe'): Promise<string | null> {
    const settings = { size: '4G', replicas: 3, port: 23_794, isEncrypted: true, isDefault: false };
    return this.requests.create(ctx, { name, nodes: [...nodes], ...settings });
  }

  add(node: string, force = false): Promise<string> {
    return this.requests.add(ctx, { name: 'safe', node, force });
  }

  /** Agrees to the warning of the plan. */
  async repair(): Promise<string> {
    return this.requests.repair(ctx, 'safe', (await this.requests.planRepair(ctx, 'safe')).warning);
  }

  async record(): Promise<PoolRecord> {
    return (await this.pool.fetch(ctx))!;
  }

  async observe(): Promise<PoolObservation> {
    return this.pool.observe(ctx, await this.record());
  }

  copyOf(node: string): Copy {
    return this.ceph.host(node).copy!;
  }

  /** Returns the file that a host has with its present copy. */
  async fileOf(node: string): Promise<MemberFile> {
    const { address, name, osdUuid } = this.copyOf(node);
    const record = await this.record();
    const daemons = { osd: stub<NonNullable<MemberFile['daemons']['osd']>>({}) };
    const pool = settingsShape.parse(record);
    return stub<MemberFile>({ address, name, osdUuid, pool, members: record.members, daemons });
  }

  /** The message never says what the code says. */
  stop(node: string, daemon: Daemon, code: DaemonProblem['code'] = 'not_running'): this {
    const message = code === 'file_missing' ? 'its files are gone' : 'its image is missing';
    this.copyOf(node).daemons[daemon]!.problem = { code, message };
    return this;
  }

  /** Switches hosts off, and removes them from the cluster. */
  lose(...nodes: string[]): this {
    for (const node of nodes) {
      this.ceph.host(node).isUp = false;
      this.nodes.delete(node);
    }
    return this;
  }

  /** Returns the hosts that Ceph lists as monitors, and those that the record lists. Both are sorted. */
  async members(): Promise<{ monitors: string[]; recorded: string[] }> {
    const hostsOf = (all: readonly { name: string }[]) => all.map(({ name }) => name.slice(0, -9)).toSorted();
    return { monitors: hostsOf(this.ceph.monitors), recorded: hostsOf((await this.record()).members) };
  }

  async #run<Parameters>(kind: OperationKind<Parameters>, parameters: Parameters): Promise<OperationRecord> {
    this.remarks = [];
    let checkpoint = kind.checkpoint?.parse({});
    const operation = stub<RunningOperation<Parameters>>({
      id: 'own',
      parameters,
      reportProgress: () => undefined,
      checkpoint: () => checkpoint,
      saveCheckpoint: (_ctx, changes) =>
        Promise.resolve(void (checkpoint = Object.assign({}, checkpoint, changes))),
      remark: (_ctx, ...remarks) => Promise.resolve(void (this.remarks = remarks)),
    });
    try {
      for (const step of kind.steps) {
        await this.before(step.name);
        await step.run(ctx, operation);
      }
    } catch (reason) {
      await kind.undo?.(ctx, operation);
      throw reason;
    }
    return stub<OperationRecord>({ id: operation.id });
  }
}
