import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { readHold } from '../../../../src/docker/boot-hold.js';
import { BOOT_LIST_FILE, readBootList } from '../../../../src/volumes/waiting/boot-list.js';
import { holdAtBoot } from '../../../../src/volumes/waiting/boot.js';

/** As stored before the list had paths. */
const list = { dataRoot: '/var/lib/docker', engineRun: 'first', projects: ['shop', 'container.web'] };
let root: string;
const view = (hostPath: string) => join(root, hostPath);
const holdOf = (id: string) => readHold({ view, dataRoot: list.dataRoot }, id);

const fileOf = (id: string) => join(root, list.dataRoot, 'containers', id, 'config.v2.json');
const read = (id: string) => JSON.parse(readFileSync(fileOf(id), 'utf8')) as object;

function write(ID: string, project: string, more: object = {}): object {
  // A label must not be taken for the flag, and its letters have several bytes.
  const Labels = { 'com.docker.compose.project': project, note: 'größe "HasBeenStartedBefore":true' };
  const State = { StartedAt: '2026-01-01T00:00:00Z' };
  const flags = { HasBeenStartedBefore: true, HasBeenManuallyStopped: false };
  const config = { ID, Name: `/${ID}`, State, Config: { Labels }, ...flags, ...more };
  mkdirSync(dirname(fileOf(ID)), { recursive: true });
  writeFileSync(fileOf(ID), JSON.stringify(config));
  return config;
}

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'hold-'));
  mkdirSync(dirname(view(BOOT_LIST_FILE)), { recursive: true });
  writeFileSync(view(BOOT_LIST_FILE), JSON.stringify({ ...list, schema: 1 }));
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

it('clears one flag of the listed containers, and finds them again', async () => {
  const before = [write('db', 'shop'), write('web', ''), write('other', 'blog'), write('shop', '')];
  write('new', 'shop', { HasBeenStartedBefore: false, State: { StartedAt: '0001-01-01T00:00:00Z' } });
  await holdAtBoot(view, 'second');
  const cleared = before.slice(0, 2).map((config) => ({ ...config, HasBeenStartedBefore: null }));
  expect(['db', 'web', 'other', 'shop'].map(read)).toEqual([...cleared, ...before.slice(2)]);
  expect(await Promise.all(['db', 'other', 'new'].map(holdOf))).toEqual([
    { isManuallyStopped: false },
    null,
    null,
  ]);
});

it('changes nothing if only the plugin has restarted', async () => {
  const before = write('db', 'shop');
  await holdAtBoot(view, 'first');
  expect(read('db')).toEqual(before);
});

it('skips and reports a container whose file is damaged or missing', async () => {
  for (const id of ['a', 'b', 'c']) write(id, 'shop');
  writeFileSync(fileOf('a'), '{');
  rmSync(fileOf('b'));
  await expect(holdAtBoot(view, 'second')).rejects.toThrow(/unknown format.*: a, b$/);
  expect(read('c')).toMatchObject({ HasBeenStartedBefore: null });
});

it.each<[string, (text: string) => string]>([
  ['has spaces', (text) => JSON.stringify(JSON.parse(text), null, 1)],
  [
    'has another field with the name of the flag',
    (text) => text.replace('{', '{"New":{"HasBeenStartedBefore":true},'),
  ],
  ['lacks the flag', (text) => text.replace(',"HasBeenStartedBefore":true', '')],
  ['does not say whether a user has stopped the container', (text) => text.replace('Manually', '')],
  ['has another ID', (text) => text.replace('"ID"', '"Id"')],
])('neither changes nor believes a file that %s', async (_what, change) => {
  const text = change(JSON.stringify(write('db', 'shop')));
  writeFileSync(fileOf('db'), text);
  await expect(holdAtBoot(view, 'second')).rejects.toThrow('unknown format');
  expect(readFileSync(fileOf('db'), 'utf8')).toBe(text);
  expect(await holdOf('db')).toBeNull();
});

it.for([
  { dataRoot: 1 },
  { engineRun: null },
  { projects: 'shop' },
  { projects: [1] },
  { paths: [{ path: '/srv' }] },
])('reports a list with %j as damaged', async (damage) => {
  writeFileSync(view(BOOT_LIST_FILE), JSON.stringify({ ...list, ...damage }));
  await expect(readBootList(view(BOOT_LIST_FILE))).rejects.toThrow('is damaged');
});
