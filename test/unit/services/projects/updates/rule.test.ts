/** One group for each sentence of "What an update is" in docs/undo.md. updates.test.ts covers hooks. */
import { describe, expect, it } from 'vitest';
import type { SavedContainer } from '../../../../../src/docker/saved-container.js';
import type { Definition } from '../../../../../src/services/projects/model/definition.js';
import type { Manifest } from '../../../../../src/services/projects/model/manifest.js';
import type { NewContainer } from '../../../../../src/services/projects/model/update.js';
import {
  beginUpdate,
  type Circumstances,
  countUpdates,
  describeContainer,
  digestOfFiles,
  isChanged,
  isRoutine,
  joinLastUpdate,
} from '../../../../../src/services/projects/updates/rule.js';
import { stub } from '../../../../support/stub.js';

const MINUTE_MS = 60_000;
const BEGIN_MS = Date.parse('2027-01-01T10:00:00Z');

function container(service: string, image: string, spec: SavedContainer['spec'] = {}): SavedContainer {
  return {
    id: `${service}-id`,
    name: service,
    service,
    image: { id: image, reference: service },
    wasRunning: true,
    spec,
    copiedFiles: [],
  };
}
const up = (...args: Parameters<typeof container>) => describeContainer(container(...args), false);
const run = (...args: Parameters<typeof container>) => describeContainer(container(...args), true);

const former = stub<Definition>({
  containers: [container('app', 'app1', { Env: ['A=1', 'B=2'] }), container('db', 'db1')],
  deployment: stub({ files: [] }),
});
const files = digestOfFiles(former.deployment);

function circumstances(described: NewContainer, more: Partial<Circumstances> = {}): Circumstances {
  return {
    changes: [{ described, pulledAtMs: 0 }],
    files,
    former,
    manifests: [],
    snapshot: { name: 'second', isLate: false },
    nowMs: BEGIN_MS + MINUTE_MS,
    ...more,
  };
}

function manifest(members: Partial<Manifest>): Manifest {
  return { name: 'first', kind: 'update', state: 'complete', ...members } as Manifest;
}

const updateWith = (described: NewContainer) =>
  manifest({ update: beginUpdate(circumstances(described, { nowMs: BEGIN_MS })) });

describe('a new container', () => {
  it.each([
    ['nothing changed', up('app', 'app1', { Env: ['B=2', 'A=1'] }), false],
    ['another image', up('app', 'app2', { Env: ['A=1', 'B=2'] }), true],
    ['another variable', up('app', 'app1', { Env: ['A=1', 'B=3'] }), true],
    ['another command', up('db', 'db1', { Cmd: ['upgrade'] }), true],
    ['a new service', up('cache', 'db1'), true],
  ])('with %s', (_what, described, isUpdate) => {
    expect(isChanged(described, former)).toBe(isUpdate);
  });
});

describe('a `compose run`', () => {
  const job = run('job', 'job1');

  it.each([
    ['the present image and another command', run('db', 'db1', { Cmd: ['dump'] }), files, [], true],
    ['the present image and other variables', run('db', 'db1', { Env: ['DAY=2'] }), files, [], true],
    ['other variables from edited files', run('db', 'db1', { Env: ['DAY=2'] }), 'edited', [], false],
    ['a new image', job, files, [], false],
    ['an image that has run before', job, files, [updateWith(job)], true],
    ['an image whose run was undone', job, files, [updateWith(job), manifest({ kind: 'rollback' })], false],
  ])('with %s', (_what, oneOff, itsFiles, manifests, isNoUpdate) => {
    expect(isRoutine(oneOff, itsFiles, former, manifests)).toBe(isNoUpdate);
  });
});

describe('a further container', () => {
  const first = updateWith(up('app', 'app2'));
  const next = up('db', 'db2');

  it('is a part of the same update, also after a scheduled snapshot', () => {
    const manifests = [first, manifest({ name: 'hourly', kind: 'schedule' })];
    expect(joinLastUpdate(circumstances(next, { manifests }))).toMatchObject({
      name: 'first',
      update: { services: ['app', 'db'], isLate: false, noticedAt: '2027-01-01T10:01:00.000Z' },
    });
  });

  it.each<[string, Partial<Circumstances>]>([
    ['an edit of the files', { files: 'edited' }],
    ['a pull of a newer image', { changes: [{ described: next, pulledAtMs: BEGIN_MS + 1 }] }],
    ['a second change of a service', { changes: [{ described: up('app', 'app3'), pulledAtMs: 0 }] }],
    ['a snapshot by hand', { manifests: [first, manifest({ name: 'mine', kind: 'manual' })] }],
    ['five minutes', { nowMs: BEGIN_MS + 5 * MINUTE_MS }],
    ['a step back of the clock', { nowMs: BEGIN_MS - 1 }],
  ])('begins a new update after %s', (_what, more) => {
    expect(joinLastUpdate(circumstances(next, { manifests: [first], ...more }))).toBeNull();
  });

  it('counts as a second update if it replaces one of the first, and shares its snapshot', () => {
    const snapshot = { name: 'first', isLate: false };
    const countWith = (described: NewContainer) =>
      countUpdates(joinLastUpdate(circumstances(described, { manifests: [first], snapshot }))!.update!);
    expect([next, up('app', 'app2'), up('app', 'app3')].map(countWith)).toEqual([1, 1, 2]);
  });

  it('makes the update late if it may have written before their common snapshot', () => {
    const joined = (name: string) =>
      joinLastUpdate(circumstances(next, { manifests: [first], snapshot: { name, isLate: true } }));
    expect(joined('first')?.update?.isLate).toBe(true);
    expect(joined('second')?.update?.isLate).toBe(false);
  });
});

describe('the `up` after a migration', () => {
  const manifests = [updateWith(run('app', 'app2'))];
  const after = (minutes: number, image: string) =>
    circumstances(up('app', image), { manifests, nowMs: BEGIN_MS + minutes * MINUTE_MS });

  it('is a part of its update for an hour', () => {
    expect(joinLastUpdate(after(59, 'app2'))?.name).toBe('first');
    expect(joinLastUpdate(after(60, 'app2'))).toBeNull();
  });

  it('has a late snapshot after that, because the data is migrated already', () => {
    expect(beginUpdate(after(60, 'app2')).isLate).toBe(true);
    expect(beginUpdate(after(60, 'app3')).isLate).toBe(false);
  });
});
