/**
 * Two hosts in memory with whole plugins: the real services, the real admin socket, and the real command.
 * The engine, the data plane, the disks and shared state are fakes. No schedule runs unless a test lets it.
 */
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { onTestFinished, vi } from 'vitest';
import { createClusterView } from '../../src/admin/cluster-view.js';
import type { AdminRoute } from '../../src/admin/route.js';
import { createRouter } from '../../src/admin/router.js';
import { nodeRoutes } from '../../src/admin/routes/nodes.js';
import { notificationRoutes } from '../../src/admin/routes/notifications.js';
import { operationRoutes } from '../../src/admin/routes/operations.js';
import { recordRoutes } from '../../src/admin/routes/records.js';
import { reportRoutes } from '../../src/admin/routes/reports.js';
import { volumeRoutes } from '../../src/admin/routes/volumes.js';
import { workloadRoutes } from '../../src/admin/routes/workloads.js';
import type { Problem } from '../../src/admin/status/problems.js';
import { runProgram } from '../../src/cli/run.js';
import { Notifications } from '../../src/cluster/notifications/notifications.js';
import { createNodeRequests } from '../../src/cluster/requests/nodes.js';
import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import { parseConfig } from '../../src/config/config.js';
import type { Ctx } from '../../src/context.js';
import { OwnEvents } from '../../src/docker/own-events.js';
import type { Finding } from '../../src/lib/finding.js';
import type { OperationKind } from '../../src/operations/operation.js';
import { HostPopulator } from '../../src/operations/populating/host-populator.js';
import { beginResize, resizeKind } from '../../src/operations/resize.js';
import { serveSuspensions } from '../../src/operations/suspension/operation-containers.js';
import { serveVolumeUsers } from '../../src/operations/volume-users.js';
import type { Core } from '../../src/services/core.js';
import * as directories from '../../src/services/imports/directories.js';
import { plugin as imports } from '../../src/services/imports/plugin.js';
import { loadSettings } from '../../src/services/list.js';
import { plugin as moves } from '../../src/services/moves/plugin.js';
import * as parsing from '../../src/services/projects/definition/parser.js';
import * as scanning from '../../src/services/projects/places/scan.js';
import { plugin as projects } from '../../src/services/projects/plugin.js';
import type { ApiOf, RunningService, ServicePlugin } from '../../src/services/service.js';
import * as snapshotBuild from '../../src/services/snapshots/build.js';
import { plugin as snapshots } from '../../src/services/snapshots/plugin.js';
import { updateVolume } from '../../src/volumes/requests/update.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import type { Hosts } from '../remedies/follow.js';
import { extensions } from '../support/commands.js';
import { stub } from '../support/stub.js';
import { ComposeEngine } from './compose-engine.js';
import { asEngine } from './memory-engine.js';
import { DISK_BYTES } from './pool.js';
import { createFakeDirectories } from './services/imports/directories.js';
import { parser } from './services/projects/parser.js';
import { type Node, NODES, type PluginParts } from './services/snapshots/snapshot-cluster.js';
import { UndoCluster } from './services/snapshots/undo-cluster.js';
import { FakeDisk } from './user-disk.js';
import { ctx, type Extensions } from './volume-host.js';
import { findOrphanedItems, type OrphanedItem } from '../../src/volumes/upkeep/orphaned-items.js';
import { trashRoutes } from '../../src/admin/routes/trash.js';
import { KnownCopiedFiles } from '../../src/docker/copied-files.js';

const settings = await loadSettings();
const SMALL: scanning.Scan = {
  type: 'directory',
  bytes: 4096,
  files: 1,
  isMounted: false,
  database: undefined,
};

export class PluginCluster extends UndoCluster implements Hosts {
  readonly dockers = { one: this.#createDocker('one'), two: this.#createDocker('two') };
  readonly disks = { one: new FakeDisk(), two: new FakeDisk() };
  /** What a scan finds in a place, if that is no small directory. */
  readonly scans = new Map<string, Partial<scanning.Scan>>();
  /** Each `status` then renews the search. Off, because each host sees the data of both. */
  searchesOrphans = false;
  readonly #services = new Map<Node, RunningService[]>();

  /** Starts both hosts, until the end of the test. Host one answers `status`. */
  static override start(changed: Partial<VolumeDeps> = {}): Promise<PluginCluster> {
    return new PluginCluster().openPlugins(changed);
  }

  protected async openPlugins(changed: Partial<VolumeDeps> = {}): Promise<this> {
    vi.useFakeTimers({ toFake: ['Date'], shouldAdvanceTime: true });
    onTestFinished(() => {
      vi.useRealTimers();
      vi.restoreAllMocks();
    });
    vi.spyOn(parsing, 'createParser').mockReturnValue(parser);
    for (const node of NODES) {
      const { bound, directories: paths, guards } = this.dockers[node];
      this.hosts[node].engine = this.dockers[node];
      Object.assign(this.hosts[node].plane.world, { bound, directories: paths, guards });
    }
    await this.openWith(changed);
    for (const node of NODES) await this.announce(node);
    return this;
  }

  /** Runs `docker openebs` with these words on a host, and returns all that it has printed. */
  openebs(line: string, node: Node = 'one'): Promise<string> {
    return this.#runOk(line.split(' '), node);
  }

  async findings(): Promise<Finding[]> {
    const { output, errors } = await this.#run(['status', '--format', 'json'], 'one');
    if (output === '') throw new Error(errors);
    const { findings } = JSON.parse(output) as { findings: Problem[] };
    return findings.flatMap((problem) => [problem, ...problem.consequences]);
  }

  /** Runs a command of Docker or of the plugin. */
  async follow([, verb = '', ...words]: readonly string[], host = 'one', input?: string): Promise<unknown> {
    const node = host as Node;
    const docker = this.dockers[node];
    const [name = ''] = words;
    if (verb === 'openebs') return this.#runOk(words, node, input);
    if (verb === 'start') return docker.startContainer(ctx, name);
    if (verb === 'stop') return docker.stopContainer(ctx, name);
    if (verb === 'restart') return docker.restartContainer(ctx, name);
    if (verb === 'rm') return docker.remove(ctx, 'containers', name);
    const [, project] = /^compose -p (\S+) down$/.exec([verb, ...words].join(' ')) ?? [];
    if (project === undefined) throw new Error(`the fake lacks "docker ${verb}"`);
    for (const id of await docker.labeledContainers(ctx, project)) {
      await docker.stopContainer(ctx, id);
      await docker.remove(ctx, 'containers', id);
    }
    return undefined;
  }

  /** Moves the calendar forward. */
  passHours(hours: number): void {
    vi.setSystemTime(Date.now() + hours * 3_600_000);
  }

  /** Lets a host check its schedules, or the one with this `what`, as it does each minute. */
  async runSchedules(only?: string, node: Node = 'one'): Promise<void> {
    for (const schedule of this.#services.get(node)!.flatMap(({ schedules = [] }) => schedules))
      if (only === undefined || schedule.what === only) await this.checkSchedule(node, schedule);
  }

  /** Returns what a service of a host offers to the others. */
  apiOf<Api>(node: Node, plugin: ServicePlugin<Api>): Api {
    return this.#services.get(node)![this.plugins().indexOf(plugin)]!.api as Api;
  }

  /** Lets a host run its regular task with this name. */
  async runTask(name: string, node: Node = 'one'): Promise<void> {
    const task = this.#services
      .get(node)!
      .flatMap(({ tasks = [] }) => tasks)
      .find((one) => one.name === name);
    await this.on(node, () => task!.run(ctx));
  }

  /** Powers a host off. It has been away for an hour. */
  async lose(node: Node): Promise<void> {
    this.plugin(node).die();
    this.away.add(node);
    await this.memory.transact(ctx, { if: [], then: [{ delete: keys.alive(node) }] });
  }

  async put(key: string, value: string): Promise<void> {
    await this.memory.transact(ctx, { if: [], then: [{ put: key, value }] });
  }

  /** Writes the record and the heartbeat of a host. */
  protected async announce(node: string): Promise<void> {
    const facts = { id: node, hostname: node, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
    const pools = { default: { sizeBytes: DISK_BYTES, freeBytes: DISK_BYTES } };
    await this.put(keys.node(node), records.node.encode({ schema: 1, ...facts, pools, labels: {} }));
    await this.put(
      keys.alive(node),
      records.alive.encode({ schema: 1, node, since: '', boot: '', addresses: [] }),
    );
  }

  /** A subclass adds later services. */
  protected plugins(): ServicePlugin[] {
    return [snapshots, moves, imports, projects];
  }

  protected override extensions(): Extensions[] {
    return this.plugins();
  }

  protected override kindsOf(
    life: Ctx,
    parts: PluginParts,
    built: snapshotBuild.BuiltSnapshots,
  ): OperationKind[] {
    const node = parts.node as Node;
    const docker = this.dockers[node];
    const core = this.coreOf(parts);
    mkdirSync(parts.paths.view(parts.paths.cache), { recursive: true });
    this.#connectFakes(node, parts, built);
    serveVolumeUsers(life, parts.link, docker);
    serveSuspensions(life, parts.link, parts.suspensions);
    const started = new Map<ServicePlugin, RunningService>();
    const apiOf = ((plugin: ServicePlugin) => started.get(plugin)!.api) as ApiOf;
    for (const plugin of this.plugins()) started.set(plugin, plugin.start(life, core, apiOf));
    const services = [...started.values()];
    this.#services.set(node, services);
    docker.onEvent = (event) => {
      void this.on(node, () => {
        const item = { kind: 'event', event } as const;
        parts.lateReleases.onEvent(item);
        parts.pathMounts.onEvent(item);
        parts.waiting.onEvent(item);
        // The plugin has a timer for this.
        if (parts.pathMounts.all().length > 0) void parts.waiting.check(life);
        for (const service of services) service.onDockerEvent?.(item);
        return Promise.resolve();
      });
    };
    this.#serve(life, node, [
      ...this.#coreRoutes(life, parts, core),
      ...services.flatMap(({ routes = [] }) => routes),
    ]);
    return [resizeKind(parts), ...services.flatMap(({ kinds = [] }) => kinds)];
  }

  protected coreOf(parts: PluginParts): Core {
    const { link, paths, rollbackReplicas: replicas, service, trashService } = parts;
    const node = parts.node as Node;
    return stub<Core>({
      ...parts,
      clusterId: 'test',
      config: parseConfig({}, settings),
      link: { ...link, serveTunnel: () => undefined, serveStream: () => undefined },
      engine: asEngine(this.dockers[node]),
      userDisk: stub(Object.assign(this.disks[node], { distrust: () => undefined })),
      // A pin needs a copy of a program that only the plugin's image has.
      paths: {
        ...paths,
        view: (file) => (file.endsWith('/openebs-mounter') ? '/bin/true' : paths.view(file)),
      },
      jobs: stub({ run: () => Promise.resolve({ code: 0, errors: [] }) }),
      disks: stub({ require: () => Promise.resolve(), problem: () => null }),
      events: new OwnEvents(),
      copiedFiles: new KnownCopiedFiles(),
      ownState: this.memory,
      notifications: new Notifications(this.memory),
      volumes: service,
      populator: new HostPopulator({ ...parts, replicas }),
      cephPools: stub({ has: () => false, defaultPool: () => '' }),
      etcdHosts: () => [],
      isAlone: false,
      restoreVolume: (id, name) => trashService.restore(ctx, id, name),
      denyVolumeOnce: (_name, call) => call(),
    });
  }

  /** The services build these adapters themselves. */
  #connectFakes(
    node: Node,
    { records: known, service }: PluginParts,
    built: snapshotBuild.BuiltSnapshots,
  ): void {
    const docker = this.dockers[node];
    const idOf = (name: string) => known.volume(name)?.id ?? '';
    this.hosts[node].users = (volume) => docker.usersOf(volume);
    docker.pluginVolumes = () => known.volumes().map(({ name }) => name);
    docker.removePluginVolume = (name) => service.remove(ctx, name);
    docker.statusOf = (name) => (docker.volumes.has(name) ? {} : { id: idOf(name) });
    vi.spyOn(snapshotBuild, 'buildSnapshots').mockReturnValueOnce(built);
    vi.spyOn(scanning, 'createScanner').mockReturnValueOnce((_ctx, places) =>
      Promise.resolve(new Map(places.map(({ source }) => [source, { ...SMALL, ...this.scans.get(source) }]))),
    );
    // Only host one imports.
    if (node !== 'one') return;
    const fake = createFakeDirectories(
      docker,
      this.world.contents,
      (_job, _ctx, work) => Promise.resolve().then(work),
      idOf,
    );
    vi.spyOn(directories, 'JobDirectories').mockImplementation(function JobDirectories() {
      return fake;
    });
  }

  #coreRoutes(life: Ctx, parts: PluginParts, core: Core): AdminRoute[] {
    const { cache, liveness, node, operations, pathMounts, service, trashService, waiting } = parts;
    const state = this.memory;
    const ofCluster = this.plugins().flatMap(({ cluster }) => cluster ?? []);
    const etcd = { own: false, endpoints: [] };
    const view = createClusterView({ node, state, cache, liveness, etcd, formation: null });
    let orphanedItems: OrphanedItem[] = [];
    const facts = { version: '0.1.0', node, cluster: 'test', healthy: true, problems: {} };
    return [
      ...reportRoutes(
        stub({
          health: () => ({
            ...facts,
            containers: waiting.problems(),
            paths: pathMounts.problems(),
            orphanedItems,
          }),
          cluster: async () => {
            const roles = stub<Core['roles']>({ list: () => Promise.resolve([]) });
            if (this.searchesOrphans) orphanedItems = await findOrphanedItems(life, { ...core, roles });
            return view.cluster(life);
          },
          nodes: () => view.nodes(life),
          volumes: () =>
            Promise.resolve({
              volumes: service.inspectAll().map((one) => ({ ...one, allocatedBytes: null })),
            }),
        }),
      ),
      ...volumeRoutes(
        stub({
          update: (volume, options) => updateVolume(life, core, volume, options),
          resize: (volume, size) => beginResize(life, parts, volume, size),
        }),
      ),
      ...trashRoutes(
        stub({
          list: () => trashService.list(),
          restore: (name, newName) => trashService.restore(life, name, newName),
          remove: (name, now) => trashService.remove(life, name, { now }),
        }),
      ),
      ...operationRoutes(life, operations, core.records),
      ...recordRoutes(life, { state, cache, extensions: ofCluster }, core.records),
      ...workloadRoutes(life, state, core),
      ...notificationRoutes(life, core.notifications),
      ...nodeRoutes(createNodeRequests(life, { node, state, operations, extensions: ofCluster })),
    ];
  }

  #serve(life: Ctx, node: Node, routes: readonly AdminRoute[]): void {
    const router = createRouter({ routes, refusal: null, log: life.log });
    const server = createServer((request, response) => {
      void this.on(node, () => Promise.resolve(void router(request, response)));
    }).listen(this.#socketOf(node));
    void once(life.signal, 'abort').then(() => {
      server.close().closeAllConnections();
    });
  }

  #socketOf(node: Node): string {
    return join(this.hosts[node].directory, 'admin.sock');
  }

  async #runOk(words: readonly string[], node: Node, input?: string): Promise<string> {
    const { code, errors, output } = await this.#run(words, node, input);
    if (code !== 0) throw new Error(`docker openebs ${words.join(' ')} has failed:\n${output}${errors}`);
    return output + errors;
  }

  async #run(words: readonly string[], node: Node, input = 'y') {
    const printed = { output: '', errors: '' };
    const code = await runProgram({
      args: ['openebs', ...words, '--socket', this.#socketOf(node)],
      env: { DOCKER_HOST: `unix://${this.hosts[node].directory}/no-engine.sock` },
      version: '0.1.0',
      extensions,
      isRoot: true,
      input: { isTerminal: true, readLine: () => Promise.resolve(input) },
      print: (text) => void (printed.output += text),
      printError: (text) => void (printed.errors += text),
    });
    return { code, ...printed };
  }

  #createDocker(node: Node): ComposeEngine {
    return new ComposeEngine({
      mount: (volume, id) => this.on(node, ({ service }) => service.mount(ctx, volume, id)),
      unmount: (volume, id) => this.on(node, ({ service }) => service.unmount(ctx, volume, id)),
    });
  }
}
