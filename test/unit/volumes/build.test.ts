import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { parseConfig } from '../../../src/config/config.js';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import type { RoleContainer } from '../../../src/dataplane/roles/role-container.js';
import { createLog } from '../../../src/log.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { openRecordCache, type RecordCache } from '../../../src/cluster/state/record-cache.js';
import type { State } from '../../../src/cluster/state/state.js';
import { buildVolumes, type VolumesParts } from '../../../src/volumes/build.js';
import { VolumeRecords } from '../../../src/volumes/records/volume-records.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { VolumeExtensions } from '../../../src/volumes/extensions.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };

let directory: string;
let state: State;
let cache: RecordCache;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'build-'));
  state = createMemoryState();
  const prefixes = [keys.volumes, keys.targets, keys.attachments];
  cache = await openRecordCache({ state, prefixes, file: join(directory, 'records.json'), log });
  await cache.synced;
});

afterEach(async () => {
  await cache.close();
  await state.close();
  rmSync(directory, { recursive: true });
});

/** Creates a volume with these settings. Returns the container of its target. */
async function targetWith(env: Record<string, string>): Promise<RoleContainer | undefined> {
  const started: RoleContainer[] = [];
  const paths = createHostPaths(directory, join(directory, 'mnt'));
  mkdirSync(paths.view(paths.pool('default')), { recursive: true });
  const parts = {
    config: parseConfig(env),
    roles: {
      observe: () => Promise.resolve({ present: false, specHash: null, settings: new Map(), status: null }),
      list: () => Promise.resolve([]),
      readRoleFile: () => Promise.resolve(null),
      ensure: (_ctx: Ctx, wanted: RoleContainer) => Promise.resolve(started.push(wanted)),
    },
    paths,
    cluster: 'cluster',
    node: 'node-a',
    engine: { answers: () => Promise.resolve(true) },
    image: { reference: 'image' },
    link: { serveRequest: () => undefined, serveTunnel: () => undefined },
    extensions: new VolumeExtensions([]),
    poolMounts: { sources: () => [] },
    cache,
    records: new VolumeRecords(state, cache),
    // To create a volume takes no other part. A missing one would throw.
  } as unknown as VolumesParts;
  const { service } = await buildVolumes(ctx, parts);
  await service.create(ctx, 'db', {});
  return started.find(({ container }) => container.command.includes('target'));
}

it.each([
  { given: '90s', drain: '90', stopTimeoutSeconds: 95 },
  // The engine accepts only whole seconds.
  { given: '1500ms', drain: '2', stopTimeoutSeconds: 7 },
])('lets a target drain for $drain s if DRAIN_TIMEOUT is $given', async ({ given, ...expected }) => {
  const target = await targetWith({ DRAIN_TIMEOUT: given });
  expect(target?.container.stopTimeoutSeconds).toBe(expected.stopTimeoutSeconds);
  expect(target?.spec.lines).toContainEqual(['drain', expected.drain]);
});
