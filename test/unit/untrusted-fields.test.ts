/** What the core reads from other hosts. Each service has a test like this one. */
import { existsSync } from 'node:fs';
import { expect, it } from 'vitest';
import { z } from 'zod';
import { cephPoolRecord } from '../../src/cluster/state/ceph-pool-record.js';
import { records } from '../../src/cluster/state/records.js';
import { populatingKind } from '../../src/operations/populating/populating-kind.js';
import { resizeKind } from '../../src/operations/resize.js';
import { loadServices } from '../../src/services/list.js';
import { stub } from '../support/stub.js';
import { testUntrustedFields, hasUntrustedFields } from '../support/untrusted-fields.js';

testUntrustedFields({
  sources: 'src/!(services)/**/*.ts',
  records: { ...records, cephPool: cephPoolRecord },
  kinds: {
    'src/operations/resize.ts': [resizeKind(stub({}))],
    'src/operations/populating/populating-kind.ts': [
      populatingKind(stub({}), {
        name: 'restore',
        source: z.null(),
        step: '',
        populate: () => Promise.resolve(),
      }),
    ],
  },
  harmless: {
    alive: 'node since boot addresses',
    pendingJoin: 'node hostname',
    attachment: 'volume node attachedAt',
    proposal: 'key owner value source',
    cluster: 'id createdAt recovery',
    containerName: 'node',
    duplicateNode: 'hostname address',
    duty: 'node member clusterId',
    earlyDeletion: 'volumeId name pool host purgedAt why',
    event: 'node type action actor attributes scope timeNano',
    eviction: 'volume',
    finishedTeardown: 'node teardown',
    formerContainers: 'project name node hostname volumes placement',
    formerNode: 'id hostname',
    inventory: 'name volumes project stoppedAt',
    joinToken: 'id secretSum createdAt expiresAt attempts',
    manager: 'node doing',
    memberRestart: 'node hostname',
    node: 'id hostname address engineVersion pluginVersion pools disk unmountedPools labels certificate host facts since volumes lost name kind cause spaces',
    nodeSettings: 'labels',
    notification: 'at reason retryAt id currentId text fields texts summarizedAt node subject title',
    operation:
      'subject child name node step activity error remarks suspendedOn containerNotes createdAt endedAt',
    peer: 'peerUrl clientUrl member cause',
    placement: 'options',
    rotation: 'id node startedAt',
    rotationProgress: 'node rotation',
    sharedKey: 'key',
    sharedVolume: 'volume',
    givenUpVolume: 'volume',
    target: 'volume node',
    teardown: 'id cluster nodes',
    volume:
      'replaces growthFailure controller importedImage kind updated deletedAt expiresAt why since createdAt failure',
    restore: 'labels snapshot',
  },
});

it('each service with records or operations of other hosts classifies their fields', async () => {
  const names = (await loadServices()).map(({ name }) => name);
  const concerned = names.filter((name) => hasUntrustedFields(`src/services/${name}/**/*.ts`));
  expect(
    concerned.filter((name) => !existsSync(`test/unit/services/${name}/untrusted-fields.test.ts`)),
  ).toEqual([]);
});
