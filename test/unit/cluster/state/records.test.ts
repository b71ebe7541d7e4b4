import { describe, expect, it } from 'vitest';
import { records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { readyVolume } from '../../../fakes/volume.js';

const volume = readyVolume;
const key = '/openebs/volumes/db';
const reread = (record: VolumeRecord) => records.volume.decode(key, records.volume.encode(record));

describe('records', () => {
  it('read back as they were written', () => {
    expect(reread(volume)).toMatchObject(volume);
  });

  it('are written with a different value each time, even if nothing has changed', () => {
    const first = records.volume.encode(volume);
    expect(records.volume.encode(volume)).not.toBe(first);
    expect(records.volume.encode(records.volume.decode(key, first))).not.toBe(first);
  });

  it('keep fields of a newer version of the same schema through a rewrite', () => {
    const newer = JSON.stringify({ ...volume, encryption: { cipher: 'aes' }, tags: ['a'] });
    const rewritten = records.volume.encode({ ...records.volume.decode(key, newer), status: 'removing' });
    expect(JSON.parse(rewritten)).toMatchObject({
      status: 'removing',
      encryption: { cipher: 'aes' },
      tags: ['a'],
    });
  });

  it('of volumes that are older than an option have its default', () => {
    const older = JSON.stringify({ ...volume, access: undefined, provision: undefined });
    expect(records.volume.decode(key, older)).toEqual(volume);
  });

  it('of a newer schema are rejected with the remedy, whatever else they contain', () => {
    const decode = () => records.volume.decode(key, JSON.stringify({ schema: 2, shape: 'unknown' }));
    expect(decode).toThrow(expect.objectContaining({ code: 'conflict' }) as Error);
    expect(decode).toThrow(
      /volume record at \/openebs\/volumes\/db was written by a newer version.*schema 2.*upgrade the plugin/,
    );
  });

  it.each([
    ['empty', ''],
    ['cut off', JSON.stringify(volume).slice(0, 50)],
    ['not an object', '[]'],
    ['null', 'null'],
    ['without a schema', JSON.stringify({ ...volume, schema: undefined })],
    ['of schema zero', JSON.stringify({ ...volume, schema: 0 })],
    ['without its id', JSON.stringify({ ...volume, id: undefined })],
    ['of size zero', JSON.stringify({ ...volume, wantedBytes: 0 })],
    ['with an unknown file system', JSON.stringify({ ...volume, fs: 'fat' })],
    ['of another kind', JSON.stringify({ schema: 1, node: 'n', since: 'x' })],
  ])('that are %s are rejected as damaged, with their key', (_what, value) => {
    const decode = () => records.volume.decode(key, value);
    expect(decode).toThrow(expect.objectContaining({ code: 'internal' }) as Error);
    expect(decode).toThrow(/volume record at \/openebs\/volumes\/db is damaged/);
  });

  it('of different kinds are not confused', () => {
    const value = JSON.stringify({ schema: 1, node: 'n', since: 'x', boot: 'b', addresses: [] });
    expect(records.alive.decode('/openebs/alive/n', value)).toMatchObject({ node: 'n' });
    for (const kind of ['volume', 'target', 'attachment', 'node', 'cluster', 'event'] as const) {
      expect(() => records[kind].decode('/k', value)).toThrow(/damaged/);
    }
  });
});
