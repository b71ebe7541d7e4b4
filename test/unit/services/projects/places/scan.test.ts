/** The real program of a scan, on a real directory. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Job } from '../../../../../src/dataplane/jobs/jobs.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import { createScanner, type Scan } from '../../../../../src/services/projects/places/scan.js';
import { FakeDisk } from '../../../../fakes/user-disk.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const VOLUME = 'dns (1)/data';
const FOREIGN = [
  `${VOLUME}/list.db`,
  'dns (1)/.openebs-originals/data/list.db',
  'a.before-restore-1/list.db',
];

/**
 * @param sizes of sparse files, by their paths in the directory. Only `scattered` has data, after each 32 MiB
 * @param excluded as for a `Scanner`
 */
async function scanOf(
  sizes: Record<string, number>,
  excluded: readonly string[] = [],
): Promise<Scan | undefined> {
  const root = fs.mkdtempSync(join(tmpdir(), 'scan-'));
  onTestFinished(() => {
    fs.rmSync(root, { recursive: true });
  });
  for (const [name, bytes] of Object.entries(sizes)) {
    const file = join(root, 'places/0/stacks', name);
    fs.mkdirSync(dirname(file), { recursive: true });
    const handle = fs.openSync(file, 'w');
    fs.ftruncateSync(handle, bytes);
    if (name === 'scattered') for (let at = 0; at < bytes; at += 2 ** 25) fs.writeSync(handle, 'x', at);
    fs.closeSync(handle);
  }
  const run = (_ctx: unknown, { command, onLine }: Job) => {
    const words = command.slice(1).map((word) => word.replaceAll('/places/', `${root}/places/`));
    onLine?.(execFileSync('perl', ['-Iplugin/roles', ...words], { encoding: 'utf8' }).trimEnd());
    return Promise.resolve({ code: 0, errors: [] });
  };
  const scan = createScanner({ run }, new FakeDisk(), () => [`/opt/stacks/${VOLUME}`]);
  const place = stub<Place>({ kind: 'directory', source: '/opt/stacks' });
  return (await scan(ctx, [place], excluded)).get('/opt/stacks');
}

it.each([[undefined], [`${VOLUME}2/own.db`], ['deeper/than/the/others/own.db']])(
  'takes no database in a mounted volume or in a leftover for that of a directory, but finds %s',
  async (own) => {
    const scan = await scanOf(Object.fromEntries([...FOREIGN, own ?? 'note'].map((name) => [name, 0])));
    expect(scan).toMatchObject({ type: 'directory', database: own });
  },
);

it('sums up the holes of the files that the backup of the directory has', async () => {
  const sizes = Object.fromEntries([...FOREIGN, 'disk', 'more/disk'].map((name) => [name, 2 ** 30]));
  expect(await scanOf(sizes)).toMatchObject({ holeBytes: 2 ** 31, isMounted: false });
});

it('counts no short holes, which a restore may fill', async () => {
  expect(await scanOf({ scattered: 2 ** 28, disk: 2 ** 30 })).toMatchObject({ holeBytes: 2 ** 30 });
});

it('counts no holes in excluded paths, but finds a database there', async () => {
  const sizes = { 'vm (1)/a.db': 2 ** 31, disk: 2 ** 32, disk2: 2 ** 30 };
  const scan = await scanOf(sizes, ['/opt/stacks', '/opt/stacks/vm (1)', '/opt/stacks/disk']);
  expect(scan).toMatchObject({ holeBytes: 2 ** 30, database: 'vm (1)/a.db' });
});
