/** Today's code opens what each released format has stored. test/formats/README.md describes the samples. */
import { describe, expect, it } from 'vitest';
import { parseToken } from '../../../src/cluster/join/token-text.js';
import { decodeStateBackup } from '../../../src/cluster/state-backup/format.js';
import { records } from '../../../src/cluster/state/records.js';
import { formatSnapshotName, parseSnapshot } from '../../../src/dataplane/pools/ceph/names.js';
import { migrate } from '../../../src/lib/formats/migrations.js';
import { asList, asObject } from '../../../src/lib/json.js';
import { requestFormat } from '../../../src/operations/local-requests.js';
import { findFormats, findKinds } from '../../formats/declared.js';
import { filesOf, readSamples, type Sample, subjectOf } from '../../formats/samples.js';

const [formats, kinds] = await Promise.all([findFormats(), findKinds()]);
const samples = readSamples();
const FIRST = '87e67408';

/** Fields that were written, although even the code of that time did not read them. */
const NEVER_READ: Record<string, RegExp> = {
  node: /^\.pools\.\w+\.(freeFiles|claimedBytes)$/,
};
/** Fields of the first build that no code needs any more. */
const OBSOLETE = /\.(writtenTarget|namesFiles)$|^\.next$/;
/** Those of the first build end with an error after an upgrade. CHANGELOG.md says so. */
const NOT_CONTINUED = ['export', 'import', 'project snapshot'];

const open = ({ format, place, text }: Sample) => asObject(formats.get(format)!.decode(text, place));
const samplesOf = (format: string, commit?: string) =>
  samples.filter((one) => one.format === format && one.commit === (commit ?? one.commit));

/** Returns the paths of the values that are missing or different. */
function lostFields(stored: unknown, opened: unknown, path = ''): string[] {
  if (typeof stored !== 'object' || stored === null || typeof opened !== 'object' || opened === null)
    return stored === opened ? [] : [path];
  return Object.entries(stored).flatMap(([name, value]) =>
    lostFields(value, Reflect.get(opened, name), `${path}.${name}`),
  );
}

it('each version of each format, and each kind of operation, has a sample', () => {
  const present = new Set(samples.map(subjectOf));
  const versions = [...formats.values()]
    .filter(({ name }) => name !== 'operation')
    .flatMap(({ name, schema }) =>
      Array.from({ length: schema }, (_, index) => `${name}, schema ${String(index + 1)}`),
    );
  const { schema } = records.operation.format;
  const operations = Array.from(kinds.keys(), (kind) => `operation ${kind}, schema ${String(schema)}`);
  const missing = [...versions, ...operations].filter((subject) => !present.has(subject));
  expect(missing, 'record them: see test/formats/README.md').toEqual([]);
});

it.each([...new Set(samples.map(({ format }) => format))])('each sample of %s opens whole', (name) => {
  const format = formats.get(name)!;
  for (const sample of samplesOf(name)) {
    const stored = JSON.parse(sample.text) as unknown;
    const migrated = migrate(name, Number(asObject(stored)['schema'] ?? 1), stored);
    const opened = open(sample);
    const lost = lostFields(
      { ...asObject(migrated), schema: undefined },
      { ...opened, schema: undefined },
    ).filter((path) => !NEVER_READ[name]?.test(path));
    const where = `${sample.commit} ${sample.place}`;
    expect(
      lost.filter((path) => sample.commit !== FIRST || !OBSOLETE.test(path)),
      where,
    ).toEqual([]);
    expect(format.decode(format.encode(opened), where), where).toEqual(opened);
  }
});

it('each operation can go on with its parameters, its checkpoint and its step', () => {
  const goesOn = (sample: Sample) =>
    sample.commit !== FIRST || !NOT_CONTINUED.includes(String(open(sample)['kind']));
  for (const sample of samplesOf('operation').filter(goesOn)) {
    const where = `${sample.commit} ${sample.place}`;
    const { checkpoint = {}, kind: name, parameters, step } = records.operation.decode(where, sample.text);
    const kind = kinds.get(name)!;
    expect(['', ...kind.steps.map((one) => one.name)], where).toContain(step);
    expect(kind.checkpoint?.safeParse(checkpoint).error, where).toBeUndefined();
    if (!('recordedParameters' in kind))
      expect(kind.parameters.safeParse(parameters).error, where).toBeUndefined();
  }
  for (const { place, text } of samplesOf('operation request').filter(goesOn)) {
    const { kind, parameters } = requestFormat.decode(text, place);
    expect(kinds.get(kind)!.parameters.safeParse(parameters).error, place).toBeUndefined();
  }
});

describe.each(['87e67408', '6464414f'])('of commit %s', (commit) => {
  it('a state backup opens with all its records', async () => {
    const [[file, content] = ['', Buffer.of()]] = filesOf(commit, '*.openebs-state.gz');
    const { entries, head } = await decodeStateBackup(file, content);
    expect(entries).toHaveLength(head.keys);
    const volumes = entries.filter(([key]) => key.startsWith('/openebs/volumes/'));
    expect(volumes.map(([key, value]) => records.volume.decode(key, value).name)).toContain('db');
  });

  it('a join token opens', () => {
    const [token] = filesOf(commit, 'join-token.txt').values();
    expect(parseToken(String(token)).addresses).not.toEqual([]);
  });

  it('the name of a snapshot in Ceph has its whole description', () => {
    const [names] = filesOf(commit, 'ceph/snapshot-names.txt').values();
    for (const name of String(names).trimEnd().split('\n')) {
      const { replaces, snapshot } = parseSnapshot(name, 1)!;
      expect(formatSnapshotName(snapshot, replaces)).toBe(name);
    }
  });
});

describe('a migration keeps', () => {
  /** Returns what the first build has stored, and what it has become. */
  function pairsOf(format: string) {
    const found = samplesOf(format, FIRST);
    expect(found).not.toEqual([]);
    return found.map((one) => [asObject(JSON.parse(one.text)), open(one)] as const);
  }

  it('the remark of an operation', () => {
    const pairs = pairsOf('operation');
    expect(pairs.some(([{ remark }]) => remark !== '')).toBe(true);
    for (const [{ remark }, { remarks }] of pairs) expect(remarks).toEqual(remark === '' ? [] : [remark]);
  });

  it.each([
    ['failover', 'namesakes', 'nameConflicts'],
    ['standby bundle', 'bundle', 'definition'],
    ['project move', 'bundle', 'definition'],
  ])('of a %s the field %s, as %s', (format, former, name) => {
    for (const [stored, opened] of pairsOf(format))
      expect(lostFields(stored[former], opened[name]).filter((path) => !OBSOLETE.test(path))).toEqual([]);
  });

  it('what a protection has converted, wherever it is stored', () => {
    const protectionsOf = (format: string) => pairsOf(format).map(([, opened]) => opened['protection']);
    const listed = pairsOf('project list').flatMap(([, { projects }]) => asList(projects).map(asObject));
    const expected: unknown = expect.objectContaining({
      converted: ['shop_db'],
      overrideFile: {
        path: '/var/lib/apps/shop/compose.override.yaml',
        directories: [{ path: '/var/lib/apps/shop/data', volume: 'shop_data' }],
      },
    });
    expect(protectionsOf('project state')).toContainEqual(expected);
    expect(protectionsOf('project description')).toContainEqual(expected);
    expect(listed.map(({ protection }) => protection)).toContainEqual(expected);
  });

  it('all of a file that had no place for a version', () => {
    const bare = samples.filter(
      ({ format, text }) => formats.get(format)!.schema > 1 && !text.includes('"schema"'),
    );
    expect(bare).not.toEqual([]);
    for (const sample of bare) expect(Object.values(open(sample))).toEqual([JSON.parse(sample.text)]);
  });
});
