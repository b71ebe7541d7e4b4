/**
 * Other hosts write the records, and call the routes of the link. So somebody must decide about each new text field and each new route.
 * If it is a path, an image or a command, or becomes a part of one: guard it, and add it to its table in docs/security.md. Otherwise add
 * the field to `HARMLESS`.
 */
import { globSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { z } from 'zod';
import { manualBackupKind, scheduledBackupKind } from '../../src/services/backups/making/kinds.js';
import { restoreKind } from '../../src/services/backups/restore/restore-kinds.js';
import { Verifications } from '../../src/services/backups/watch/verification.js';
import { asList, asObject } from '../../src/lib/json.js';
import { createDrains } from '../../src/services/moves/drain.js';
import { moveKind } from '../../src/services/moves/move.js';
import type { OperationKind } from '../../src/operations/operation.js';
import { resizeKind } from '../../src/operations/resize.js';
import { cloneKind } from '../../src/services/snapshots/clone.js';
import { rollbackKind } from '../../src/services/snapshots/rollback.js';
import { snapshotKind } from '../../src/services/snapshots/snapshot-kind.js';
import { cephPoolRecord } from '../../src/cluster/state/ceph-pool-record.js';
import { failoverRecord, projectEviction } from '../../src/services/failover/failover-record.js';
import { records } from '../../src/cluster/state/records.js';
import { repositoryRecord } from '../../src/services/backups/repositories/repository-record.js';
import { stub } from '../support/stub.js';

const BACKUP_FIELDS = 'repository dueAt node volumes run volume notes failures name id';

/** By record or kind of operation: the text fields that are only shown, compared, or used as keys of other records. */
const HARMLESS: Readonly<Record<string, string>> = {
  alive: 'node since boot addresses',
  pendingJoin: 'node hostname',
  attachment: 'volume node attachedAt',
  backup: BACKUP_FIELDS,
  backupDefault: 'backupSchedule backupRepository since',
  claim: 'key owner value source',
  clone: 'name',
  cluster: 'id createdAt',
  containerName: 'node',
  duplicateNode: 'hostname address',
  duty: 'node member clusterId',
  earlyDeletion: 'volumeId name pool host purgedAt why',
  event: 'node type action actor attributes scope timeNano',
  eviction: 'volume',
  failover: 'node standby problems volumes namesakes from problem',
  finishedTeardown: 'node teardown',
  formerContainers: 'project name node hostname volumes placement',
  formerNode: 'id hostname',
  inventory: 'name volumes project',
  joinToken: 'id secretSum createdAt expiresAt attempts',
  manager: 'node doing',
  memberRestart: 'node hostname',
  move: 'nodes',
  node: 'id hostname address engineVersion pluginVersion pools disk unmountedPools labels certificate host facts since volumes lost name kind cause spaces',
  nodeSettings: 'labels',
  notification: 'at reason',
  operation: 'subject child name node step activity error remark createdAt endedAt',
  peer: 'peerUrl clientUrl member cause',
  placement: 'options',
  projectEviction: 'to volumes',
  prune: 'at',
  repository: 'name id node createdAt',
  restore:
    'labels repository name lineage run project periods due source time queue schedules nodes snapshot',
  rollback: 'project nodes replaced exchanged',
  rotation: 'id node startedAt',
  rotationProgress: 'node rotation',
  'scheduled backup': BACKUP_FIELDS,
  sharedKey: 'key',
  sharedVolume: 'volume',
  snapshot: 'project periods',
  target: 'volume node',
  teardown: 'id cluster nodes',
  verification: 'name id repository time',
  volume:
    'snapshotSchedule backupSchedule backupRepository growthFailure kept formerSchedules controller importedImage kind newest newestAt at reason repository verifiedAt plannedAt lineage repositoryId updated deletedAt expiresAt why since createdAt failure',
};

const codecs = {
  ...records,
  cephPool: cephPoolRecord,
  failover: failoverRecord,
  projectEviction,
  repository: repositoryRecord,
};

/** The kinds that any host may ask for, by their file. */
const kinds: Readonly<Record<string, readonly OperationKind[]>> = {
  'src/operations/resize.ts': [resizeKind(stub({}))],
  'src/services/backups/making/kinds.ts': [manualBackupKind(stub({})), scheduledBackupKind(stub({}))],
  'src/services/backups/watch/verification.ts': [new Verifications(stub({})).kind],
  'src/services/moves/drain.ts': [createDrains(stub({})).kind],
  'src/services/moves/move.ts': [moveKind(stub({}))],
  'src/services/snapshots/clone.ts': [cloneKind(stub({}))],
  'src/operations/populating/populating-kind.ts': [restoreKind(stub({}))],
  'src/services/snapshots/rollback.ts': [rollbackKind(stub({}))],
  'src/services/snapshots/snapshot-kind.ts': [snapshotKind(stub({}))],
};

const sources = globSync('src/**/*.ts').map((file) => ({ file, text: readFileSync(file, 'utf8') }));
const page = readFileSync('docs/security.md', 'utf8');

/** Returns the words in backticks of the first two columns, for each row of the table below this heading. */
function rowsOf(heading: string): string[][][] {
  const [section = ''] = page.slice(page.indexOf(`### ${heading}\n`)).split('\n#');
  const wordsOf = (cell: string) => Array.from(cell.matchAll(/`(.+?)`/g), ([, word = '']) => word);
  return section
    .split('\n')
    .filter((line) => line.startsWith('|'))
    .map((line) => line.split('|').slice(1, 3).map(wordsOf));
}

/** Returns the names of the fields that can have a text of the writer's choice, at any depth. */
function textFieldsOf(schema: unknown, name = ''): string[] {
  const {
    additionalProperties,
    anyOf,
    const: fixed,
    enum: choices,
    items,
    prefixItems,
    properties,
    type,
  } = asObject(schema);
  if (properties !== undefined)
    return Object.entries(asObject(properties)).flatMap(([field, inner]) => textFieldsOf(inner, field));
  // The keys of a map are texts.
  if (additionalProperties !== undefined) return [name, ...textFieldsOf(additionalProperties, name)];
  const parts = [...asList(anyOf), ...asList(prefixItems), ...(items === undefined ? [] : [items])];
  if (parts.length > 0) return parts.flatMap((part) => textFieldsOf(part, name));
  const isText = [type].flat().some((one) => one === undefined || one === 'string');
  return isText && fixed === undefined && choices === undefined ? [name] : [];
}

function unclassified(heading: string, subject: string, shape: z.ZodType): string[] {
  const guarded = rowsOf(heading).flatMap(([subjects = [], fields = []]) =>
    subjects.includes(subject) ? fields.map((field) => field.split('.').at(-1)) : [],
  );
  const known = [...guarded, ...(HARMLESS[subject] ?? '').split(' ')];
  const fields = textFieldsOf(z.toJSONSchema(shape, { io: 'input', unrepresentable: 'any' }));
  return [...new Set(fields)]
    .filter((field) => !known.includes(field))
    .map((field) => `${subject}: ${field}`);
}

it('each text field of a record is classified', () => {
  const declared = sources.flatMap(({ text }) => text.match(/\bcodec\('/g) ?? []);
  expect(Object.keys(codecs)).toHaveLength(declared.length);
  expect(Object.entries(codecs).flatMap(([name, { shape }]) => unclassified('Records', name, shape))).toEqual(
    [],
  );
});

it('each text field of an operation that any host may ask for is classified', () => {
  const declared = sources.flatMap(({ file, text }) =>
    (text.match(/isForAnyHost: true/g) ?? []).map(() => file),
  );
  expect(declared.toSorted()).toEqual(Object.keys(kinds).toSorted());
  const all = Object.values(kinds).flat();
  const found = all.flatMap(({ name, parameters, checkpoint }) =>
    [parameters, checkpoint ?? z.object({})].flatMap((shape) => unclassified('Operations', name, shape)),
  );
  expect(found).toEqual([]);
});

it('each route of the link is classified', () => {
  const pattern = /name: '([a-z-]+)',\s+action: |\broute\('([a-z-]+)'/g;
  const declared = sources.flatMap(({ text }) =>
    Array.from(text.matchAll(pattern), ([, one, other]) => one ?? other),
  );
  expect(declared.toSorted()).toEqual(
    rowsOf('The link')
      .flatMap(([routes = []]) => routes)
      .toSorted(),
  );
});
