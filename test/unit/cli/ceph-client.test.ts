import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { installCephClient, removeOtherCephClients } from '../../../src/cli/install/ceph-client.js';
import { CEPH_CLIENTS } from '../../../src/docker/ceph-client-files.js';

let top: string;
let root: string;

beforeEach(() => {
  top = mkdtempSync(join(tmpdir(), 'ceph-client-'));
  root = join(top, 'root');
  mkdirSync(root);
});

afterEach(() => {
  rmSync(top, { recursive: true });
});

/** Unpacks a release whose client has the content `version`. */
function release(version: string) {
  const folder = join(top, version, 'plugin');
  const file = `client-${version}.image`;
  const layer = createHash('sha256').update(version).digest('hex');
  mkdirSync(folder, { recursive: true });
  writeFileSync(
    join(folder, 'ceph-image.json'),
    JSON.stringify({ reference: `openebs/ceph:${version}`, layer, file }),
  );
  return {
    folder,
    download(content = version, name = file) {
      writeFileSync(join(top, name), gzipSync(content));
      return join(top, name);
    },
    install: (named?: string) => installCephClient({ folder, named, root }),
  };
}

const installed = () => readdirSync(join(root, CEPH_CLIENTS), { recursive: true }).toSorted();
const filesOf = (version: string) => [version, `${version}/image.json`, `${version}/image.tar.gz`];

test('a host gets no client unless its file is there', async () => {
  expect(await release('one').install()).toBeNull();
  expect(readdirSync(root)).toEqual([]);
});

test('installs the file beside the release, and does not need it again', async () => {
  const one = release('one');
  const file = one.download();
  const directory = await one.install();
  rmSync(file);
  expect(await one.install()).toBe(directory);
  expect(installed()).toEqual(filesOf('one'));
});

test('a file with other content, or a named one that is missing, changes nothing', async () => {
  const one = release('one');
  one.download('planted');
  await expect(one.install()).rejects.toThrow('is damaged, or is the Ceph client of another release');
  await expect(one.install(join(top, 'none'))).rejects.toThrow('is not a file');
  expect(readdirSync(root)).toEqual([]);
});

test('an upgrade needs the new client, and keeps the old one until it has succeeded', async () => {
  const [one, two] = [release('one'), release('two')];
  await one.install(one.download('one', 'renamed'));
  await expect(two.install()).rejects.toThrow(/this host has a Ceph client.*client-two\.image/);
  two.download();
  const directory = await two.install();
  expect(installed()).toEqual([...filesOf('one'), ...filesOf('two')]);
  await removeOtherCephClients(directory!);
  expect(installed()).toEqual(filesOf('two'));
});

test('replaces a damaged copy', async () => {
  const one = release('one');
  const file = one.download();
  const copy = join((await one.install())!, 'image.tar.gz');
  writeFileSync(copy, 'damaged');
  await one.install();
  expect(readFileSync(copy)).toEqual(readFileSync(file));
});

test('a build without a client does not replace one with it', async () => {
  const [one, bare] = [release('one'), release('bare')];
  rmSync(join(bare.folder, 'ceph-image.json'));
  expect(await bare.install()).toBeNull();
  await one.install(one.download());
  await expect(bare.install()).rejects.toThrow('has no Ceph client');
});
