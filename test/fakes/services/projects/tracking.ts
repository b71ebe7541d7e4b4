/** Connects the real parts that follow the projects of one host to its fakes. */
import { join } from 'node:path';
import type { State } from '../../../../src/cluster/state/state.js';
import type { Ctx } from '../../../../src/context.js';
import type { DockerClient } from '../../../../src/docker/client.js';
import { Definitions } from '../../../../src/services/projects/definition/definitions.js';
import type { UserDisk } from '../../../../src/dataplane/user-files/disk.js';
import type { Core } from '../../../../src/services/core.js';
import {
  createProjectRecords,
  type ProjectRecords,
} from '../../../../src/services/projects/hosts/records.js';
import { type CrashLoops, createCrashLoops } from '../../../../src/services/projects/health/crash-loops.js';
import { ProjectStore } from '../../../../src/services/projects/store.js';
import type { Scan } from '../../../../src/services/projects/places/scan.js';
import { ProjectReports } from '../../../../src/services/projects/reports.js';
import { ProjectTracker } from '../../../../src/services/projects/tracker.js';
import type { PathMounts } from '../../../../src/volumes/paths/path-mounts.js';
import type { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { asEngine } from '../../memory-engine.js';
import { noPathMounts } from '../../path-mounter.js';
import { stub } from '../../../support/stub.js';
import { parser } from './parser.js';

export interface TrackedHost {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly state: State;
  readonly engine: DockerClient;
  readonly disk: UserDisk;
  readonly pathMounts?: PathMounts;
  /** The state directory. */
  readonly directory: string;
  /** Returns null for a place that does not exist. By default, each is a small directory. */
  readonly scanOf?: (source: string, excluded: readonly string[]) => Partial<Scan> | null;
  readonly sharesEngine?: boolean;
}

export interface Tracking {
  readonly store: ProjectStore;
  readonly definitions: Definitions;
  readonly projectRecords: ProjectRecords;
  readonly crashLoops: CrashLoops;
  readonly reports: ProjectReports;
  readonly tracker: ProjectTracker;
  /** Replace its function to let an update wait for its snapshot. */
  readonly pauses: { awaitAllUrgent: () => Promise<void> };
}

/** The tracker gets no events, so it looks at a project only when a test or a command asks. */
export function createTracking(ctx: Ctx, host: TrackedHost): Tracking {
  const { disk, engine, node, records, scanOf = () => ({}), sharesEngine = true, state } = host;
  const store = new ProjectStore(join(host.directory, 'projects'));
  const pauses = { awaitAllUrgent: () => Promise.resolve() };
  const core = stub<Core>({
    node,
    records,
    cache: records.cache,
    ownState: state,
    engine: asEngine(engine),
    userDisk: stub(disk),
    pauses: stub({ awaitAllUrgent: () => pauses.awaitAllUrgent() }),
    pathMounts: host.pathMounts ?? noPathMounts(),
    config: stub({ clusterApi: sharesEngine }),
  });
  // It reads no files of other hosts.
  const definitions = new Definitions({
    ...core,
    config: stub({ clusterApi: false }),
    store,
    parser,
    forwarding: stub({}),
  });
  const projectRecords = createProjectRecords(core);
  const reports = new ProjectReports(records, projectRecords);
  const small: Scan = { type: 'directory', bytes: 4096, files: 1, isMounted: false, database: undefined };
  const tracker = new ProjectTracker(
    { ...ctx, signal: AbortSignal.abort() },
    {
      ...core,
      store,
      definitions,
      projectRecords,
      scan: (_ctx, places, excluded) =>
        Promise.resolve(
          new Map(
            places.flatMap(({ source }) => {
              const found = scanOf(source, excluded);
              return found ? [[source, { ...small, ...found }] as const] : [];
            }),
          ),
        ),
    },
  );
  return { store, definitions, projectRecords, crashLoops: createCrashLoops(core), reports, tracker, pauses };
}
