/** What `backup restore --all` leaves out. The cluster has the volume `db`, whose backup is the newest. */
import { expect, it } from 'vitest';
import {
  type BackupIdentity,
  PROJECT_FILE,
  VOLUME_FILE,
} from '../../../../../src/services/backups/format.js';
import { withoutDeleted } from '../../../../../src/services/backups/restore/deleted.js';
import { fakeRepository, FakeRestic } from '../../../../fakes/services/backups/restic.js';
import { ctx } from '../../../../fakes/volume-host.js';

type Saved = readonly [identity: Partial<BackupIdentity> & { name: string }, description: object];

const existing = (cluster: string, projects: string[] = []) => ({
  cluster,
  incarnation: 1,
  lineages: ['db'],
  projects,
});
/** What the cluster had before it got the records of a state backup. */
const before = (...others: string[]) => ({ cluster: 'ours', lineages: ['db', ...others], projects: [] });
const volume = (name: string, fields: object, project?: string): Saved => [
  { name, project },
  { options: {}, labels: {}, ...fields },
];
const old = volume('old', { existing: existing('ours') }, 'shop');

/** @param others the volumes that it has although its Compose files do not name them */
function shop(volumes: string[], others: string[] = []): Saved {
  const configuration = {
    source: { directory: '/srv', files: [], envFiles: [] },
    files: [],
    services: null,
    volumes,
  };
  return [
    { name: 'shop', project: 'shop', type: 'project' },
    { host: 'one', configuration, images: [], volumes: [...volumes, ...others] },
  ];
}

it.each<[string, Saved[], string[], string, string[]]>([
  ['a deleted volume', [old], [], 'db', ['backup restore old']],
  ['no volume of another cluster', [volume('old', { existing: existing('theirs') })], [], 'old db', []],
  ['no volume that older records never had', [volume('old', { existing: before('old') })], [], 'old db', []],
  [
    'a volume that was deleted before the cluster got older records',
    [
      volume('old', { existing: before('old', 'new') }),
      volume('db', { existing: before('old', 'new') }),
      volume('new', { existing: before('new') }),
      volume('db', { existing: existing('ours') }),
    ],
    [],
    'db new db db',
    ['backup restore old'],
  ],
  ['no volume of an earlier version', [volume('old', {})], [], 'old db', []],
  ['no volume with a damaged description', [volume('old', { options: 1 })], [], 'old db', []],
  ['a deleted project', [old, shop(['old'])], [], 'db', ['backup restore --project shop']],
  ['no volume that a project still names', [old, shop(['old'])], ['shop'], 'old db shop', []],
  ['no anonymous volume or directory of a project', [old, shop([], ['old'])], ['shop'], 'old db shop', []],
  [
    'no external volume of a project',
    [volume('old', { existing: existing('ours') }), shop(['old'])],
    ['shop'],
    'old db shop',
    [],
  ],
  ['a volume that a project has given up', [old, shop([])], ['shop'], 'db shop', ['backup restore old']],
])('leaves out %s', async (_, earlier, projects, restored, advice) => {
  const [restic, repository] = [new FakeRestic(), fakeRepository()];
  const all = [...earlier, volume('db', { existing: existing('ours', projects) })];
  for (const [day, [fields, description]] of all.entries()) {
    const { name, type = 'volume' } = fields;
    restic.now = () => new Date(Date.UTC(2026, 2, day + 1));
    const content = JSON.stringify({ schema: 1, name, ...description });
    await restic.backup(ctx, repository, {
      identity: { type, lineage: name, run: name, kind: 'manual', ...fields },
      files: [{ path: type === 'project' ? PROJECT_FILE : VOLUME_FILE, content }],
    });
  }
  const listed = await restic.list(ctx, repository);
  const witnesses = listed.map((backup) => ({ repository, backup }));
  const chosen = await withoutDeleted(
    ctx,
    restic,
    { repository, witnesses },
    {
      volumes: listed.filter(({ type }) => type === 'volume'),
      projects: listed.filter(({ type }) => type === 'project'),
      directories: [],
      notes: [],
      problems: [],
    },
  );
  expect([...chosen.volumes, ...chosen.projects].map(({ name }) => name).join(' ')).toBe(restored);
  expect(chosen.notes.map((note) => note.split('docker openebs ')[1])).toEqual(advice);
});
