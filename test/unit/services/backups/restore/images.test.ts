/** A restore gets the images that the project ran, whatever their names mean in the registry now. */
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { PROJECT_FILE } from '../../../../../src/services/backups/format.js';
import { publishedImagesOf } from '../../../../../src/services/backups/restore/images.js';
import * as programs from '../../../../../src/cli/programs.js';
import { RestoreCluster } from '../../../../fakes/services/backups/restore-cluster.js';
import { stub } from '../../../../support/stub.js';

const SUM = `sha256:${'1'.repeat(64)}`;
const DIGEST = `postgres@${SUM}`;
const ADVICE = `To run that version: docker pull ${DIGEST} && docker tag ${DIGEST} postgres:18`;

/** What `docker image inspect` prints, if the host has the name. */
let present: string | null;
let isInRegistry: boolean;
let changes: string[];
let directory: string;

beforeEach(() => {
  [present, isInRegistry, changes] = [null, true, []];
  directory = realpathSync(mkdtempSync(join(tmpdir(), 'restore-')));
  vi.spyOn(programs, 'run').mockImplementation((_program, [, , ...args]) => {
    if (args[0] === 'inspect')
      return Promise.resolve({ isOk: present !== null, output: present ?? '', lastLines: [] });
    changes.push(args.join(' '));
    return Promise.resolve({ isOk: isInRegistry, output: '', lastLines: ['manifest unknown'] });
  });
});
afterEach(() => {
  vi.restoreAllMocks();
  rmSync(directory, { recursive: true });
});

/** Returns the notes about the image. */
async function restore(words = '--all --yes'): Promise<string[]> {
  const cluster = await RestoreCluster.start();
  const source = { directory: join(directory, 'shop'), files: [], envFiles: [] };
  const configuration = { source, files: [], services: null, volumes: [] };
  const images = [{ reference: 'postgres:18', id: 'sha256:former', digests: [DIGEST] }];
  const description = { host: 'old', configuration, images, volumes: [] };
  await cluster.backUp({ type: 'project', name: 'shop', project: 'shop' }, description, PROJECT_FILE);
  const { exitCode, notes = [] } = await cluster.restore(words);
  expect(exitCode).toBe(0);
  return notes.filter((note) => note.includes('postgres'));
}

it.each(['--all', '--project shop'])(
  'gives a missing name the image of the backup, with %s',
  async (words) => {
    expect(await restore(`${words} --yes`)).toEqual([]);
    expect(changes).toEqual([`pull --quiet ${DIGEST}`, `tag ${DIGEST} postgres:18`]);
  },
);

it.each([
  ['sha256:former []', []],
  [`sha256:of-another-store [${DIGEST}]`, []],
  ['sha256:newer []', [`postgres:18 is another image on this host than at the backup. ${ADVICE}`]],
])('leaves a name that the host has for %s', async (image, notes) => {
  present = image;
  expect([await restore(), changes]).toEqual([notes, []]);
});

it('says how to get an image that it cannot pull', async () => {
  isInRegistry = false;
  expect(await restore()).toEqual([
    `cannot pull postgres:18 as it was at the backup (manifest unknown). ${ADVICE}`,
  ]);
  expect(changes).toHaveLength(1);
});

it('pulls nothing for a plan, or for a backup that the user wants to read first', async () => {
  await restore('--all --dry-run');
  expect(await restore(`--all --files-in ${directory}`)).toEqual([expect.stringContaining(ADVICE)]);
  expect(changes).toEqual([]);
});

it.each([
  ['docker.io/library/postgres:18', DIGEST, 1],
  ['example.com:5000/a/b', `example.com:5000/a/b@${SUM}`, 1],
  [`postgres:18@${SUM}`, DIGEST, 0],
  ['postgres:18', `other/postgres@${SUM}`, 0],
  ['--help', `--help@${SUM}`, 0],
  ['postgres:$(id)', DIGEST, 0],
  ['shop-web', `shop-web@${SUM}`, 0],
])('takes %s with the digest %s as %i published images', (reference, digest, count) => {
  const images = [{ reference, id: '', digest }];
  const found = publishedImagesOf({
    project: 'shop',
    containers: [stub({ service: 'web' })],
    deployment: stub({ images, contents: { buildContexts: ['/srv/shop'] } as never }),
  });
  expect(found).toHaveLength(count);
});
