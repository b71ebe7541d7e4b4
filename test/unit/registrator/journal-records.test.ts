import { expect, it } from 'vitest';
import { recordOf } from '../../../src/registrator/journal-records.js';

it('replaces secrets in labels', () => {
  const attributes = {
    name: 'web',
    'db.password': 'hunter2',
    API_KEY: 'hunter2',
    url: 'postgres://me:hunter2@db/x',
    tier: 'front',
  };
  const event = {
    type: 'container',
    action: 'start',
    actorId: 'a',
    attributes,
    scope: 'local',
    timeNano: '1',
  };
  const record = recordOf('n', event);
  expect(JSON.stringify(record)).not.toContain('hunter2');
  expect(record.attributes).toMatchObject({ name: 'web', tier: 'front', 'db.password': '[redacted]' });
  expect(record).not.toHaveProperty('truncated');
});

it('limits the size of a record, whatever the labels contain', () => {
  const attributes = Object.fromEntries(
    Array.from({ length: 200 }, (_, index) => [`l${String(index)}`, '\u0000\u{1F600}"'.repeat(5000)]),
  );
  const event = {
    type: 'container',
    action: 'start',
    actorId: 'a',
    attributes,
    scope: 'local',
    timeNano: '1',
  };
  const record = recordOf('n', event);
  expect(Buffer.byteLength(JSON.stringify(record))).toBeLessThan(20_000);
  expect(record).toMatchObject({ truncated: true });
  expect(Object.keys(record.attributes).length).toBeGreaterThan(5);
});

it('keeps no command in a label, whichever tool it is for', () => {
  const kept = { name: 'run-web', 'com.docker.compose.project.working_dir': '/srv/my shop', tier: 'front' };
  const commands = {
    'docker-volume-backup.archive-pre': 'mysqldump -phunter2',
    'docker-volume-backup.exec-post': '/notify/hunter2',
    'ofelia.job-exec.dump.command': 'dump-hunter2',
    'unknown.tool': 'mysqldump -phunter2',
    'unknown.list': '["mysqldump","-phunter2"]',
  };
  const event = { action: 'start', actorId: 'a', scope: 'local', timeNano: '1' };
  for (const type of ['container', 'image']) {
    const { attributes } = recordOf('n', { ...event, type, attributes: { ...kept, ...commands } });
    expect(JSON.stringify(attributes)).not.toContain('hunter2');
    expect(attributes).toMatchObject(kept);
  }
  const own = { reason: 'the pool is full' };
  expect(recordOf('n', { ...event, type: 'volume', attributes: own }).attributes).toEqual(own);
});
