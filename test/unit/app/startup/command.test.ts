/** How the plugin puts `docker openebs` on its host. campaign/install runs the result. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { COMMAND_DIRECTORY, COMMAND_FILE, COMMAND_LINK } from '../../../../src/lib/command-files.js';
import { registerCommand, scriptFor, unregisterCommand } from '../../../../src/app/startup/command.js';

let folder: string;
const view = (hostPath: string) => join(folder, 'host', hostPath);
const listed = () => fs.readdirSync(view(COMMAND_DIRECTORY)).toSorted();

function build(id: string): string {
  const source = join(folder, id);
  fs.mkdirSync(join(source, 'files'), { recursive: true });
  fs.writeFileSync(join(source, 'build-id'), `${id}\n`);
  fs.writeFileSync(join(source, 'uninstall.sh'), id);
  fs.writeFileSync(join(source, 'real-node'), `node of ${id}`, { mode: 0o600 });
  fs.symlinkSync('../real-node', join(source, 'files/node'));
  return source;
}

beforeEach(() => {
  folder = fs.mkdtempSync(join(tmpdir(), 'openebs-command-'));
  fs.mkdirSync(view('/var/lib'), { recursive: true });
});
afterEach(() => {
  fs.rmSync(folder, { recursive: true });
});

it('copies the content of links, for all users', async () => {
  await registerCommand(view, build('one'));
  const node = view(`${COMMAND_DIRECTORY}/one/node`);
  expect(fs.lstatSync(node).isFile()).toBe(true);
  expect(fs.readFileSync(node, 'utf8')).toBe('node of one');
  for (const file of [node, dirname(node), view(COMMAND_FILE), view(dirname(COMMAND_LINK))])
    expect(fs.statSync(file).mode & 0o777, file).toBe(0o755);
  expect(fs.readlinkSync(view(COMMAND_LINK))).toBe(COMMAND_FILE);
});

it('copies nothing at a later start, and switches to another build', async () => {
  const one = build('one');
  await registerCommand(view, one);
  fs.writeFileSync(join(one, 'real-node'), 'changed');
  await registerCommand(view, one);
  expect(fs.readFileSync(view(`${COMMAND_DIRECTORY}/one/node`), 'utf8')).toBe('node of one');
  await registerCommand(view, build('two'));
  expect(listed()).toEqual(['docker-openebs', 'two', 'uninstall.sh']);
  expect(fs.readFileSync(view(COMMAND_FILE), 'utf8')).toContain(`files=${COMMAND_DIRECTORY}/two\n`);
});

it('answers the question for its metadata without Node', () => {
  const metadata = '{"Version":"1 \\"a\\" %s"}\n';
  fs.writeFileSync(join(folder, 'metadata.json'), metadata);
  const args = ['-c', scriptFor(folder), 'sh', 'docker-cli-plugin-metadata'];
  expect(execFileSync('sh', args, { encoding: 'utf8' })).toBe(metadata);
});

it('keeps the previous command if the copy fails', async () => {
  await registerCommand(view, build('one'));
  const two = build('two');
  fs.mkdirSync(join(two, 'files/unreadable'));
  await expect(registerCommand(view, two)).rejects.toThrow('cannot copy the command');
  expect(listed()).toEqual(['docker-openebs', 'one', 'uninstall.sh']);
  expect(fs.readFileSync(view(COMMAND_FILE), 'utf8')).toContain('/one\n');
});

it('follows an absolute link at /usr/local as the host would', async () => {
  fs.mkdirSync(view('/usr'));
  fs.symlinkSync('/var/usrlocal', view('/usr/local'));
  await registerCommand(view, build('one'));
  expect(fs.readlinkSync(view('/var/usrlocal/lib/docker/cli-plugins/docker-openebs'))).toBe(COMMAND_FILE);
});

it('names one line for a host where it cannot create the link', async () => {
  fs.writeFileSync(view('/usr'), '');
  await expect(registerCommand(view, build('one'))).rejects.toThrow(`ln -sf ${COMMAND_FILE} ~/.docker/`);
  expect(listed()).toContain('docker-openebs');
});

it('removes its own files when it is turned off, but not a command of the user', async () => {
  await registerCommand(view, build('one'));
  await unregisterCommand(view);
  expect(fs.readdirSync(view('/var/lib'))).toEqual([]);
  expect(fs.readdirSync(view(dirname(COMMAND_LINK)))).toEqual([]);
  fs.writeFileSync(view(COMMAND_LINK), 'by hand');
  await unregisterCommand(view);
  expect(fs.readFileSync(view(COMMAND_LINK), 'utf8')).toBe('by hand');
});
