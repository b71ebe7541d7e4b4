/**
 * Gives the build of a commit a life on lab hosts (support/life.ts), and copies what it stores, unchanged, to
 * samples/COMMIT. As root:
 *
 *     make image && node --import tsx test/formats/record-life.ts COMMIT
 */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { LocalRepository } from '../support/backups.js';
import { closeAll } from '../support/forming.js';
import { formCluster, live, startLifeHosts } from '../support/life.js';
import { followFiles, kindOfFile, newestStateBackup } from './host-files.js';
import { followRecords } from './host-records.js';

const [commit, ...more] = process.argv.slice(2);
if (commit === undefined || more.length > 0 || !/^[0-9a-f]{8}$/.test(commit)) {
  console.error('usage: record-life.ts COMMIT, with the first 8 digits of the commit');
  process.exit(2);
}

const folder = join(import.meta.dirname, 'samples', commit);
if (existsSync(join(folder, 'records.json'))) {
  console.error(`the life of ${commit} is recorded already, and samples are never replaced`);
  process.exit(1);
}

/** Content by its path below the folder of the commit. */
const samples = new Map<string, string | Buffer>();

interface ResticSnapshot {
  readonly id: string;
  readonly hostname: string;
}

/** Takes the newest snapshot of each volume, directory and project. */
async function addBackups(repository: LocalRepository): Promise<void> {
  const snapshots = JSON.parse(await repository.run('restic snapshots --json')) as ResticSnapshot[];
  for (const [name, snapshot] of new Map(snapshots.map((one) => [one.hostname, one]))) {
    samples.set(`backups/${name}/snapshot.json`, JSON.stringify(snapshot));
    const listed = await repository.run(`restic ls ${snapshot.id} /openebs`);
    for (const file of listed.split('\n').filter((line) => line.startsWith('/openebs/'))) {
      const encoded = await repository.run(`restic dump ${snapshot.id} ${file} | base64`);
      samples.set(`backups/${name}${file}`, Buffer.from(encoded, 'base64'));
    }
  }
}

const hosts = await startLifeHosts(commit);
const { one, two } = hosts;
try {
  const [endFirst, endSecond] = [followFiles(one), followFiles(two)];
  await formCluster(hosts);
  const endRecords = await followRecords(one);
  const life = await live(hosts);
  samples.set('records.json', `${JSON.stringify(await endRecords(), null, 2)}\n`);
  const first = await endFirst();
  const kinds = new Set([...first.keys()].map(kindOfFile));
  for (const [path, content] of first) samples.set(`host/${path}`, content);
  for (const [path, content] of await endSecond())
    if (!kinds.has(kindOfFile(path))) samples.set(`host2/${path}`, content);
  await addBackups(life.repository);
  samples.set('state-backup.openebs-state.gz', newestStateBackup(one));
  samples.set('join-token.txt', `${life.joinToken}\n`);
} finally {
  await closeAll([one, two]);
}

for (const [path, content] of samples) {
  mkdirSync(dirname(join(folder, path)), { recursive: true });
  writeFileSync(join(folder, path), content);
}
console.log(`${String(samples.size)} files are in test/formats/samples/${commit}`);
