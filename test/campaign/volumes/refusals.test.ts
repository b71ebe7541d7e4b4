import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  driverCall,
  expectTraces,
  inside,
  NO_TRASH,
  startIdle,
  startProductHost,
  tracesOf,
  type Traces,
  cleanUp,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;

beforeAll(async () => {
  host = await startProductHost({ name: 'refusals' }, NO_TRASH);
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

test('a volume in use cannot be removed, not even with -f, and still works', async () => {
  await createVolume(host, 'busy');
  await startIdle(host, 'user', 'busy');
  for (const force of [[], ['-f']]) {
    const refused = await host.docker('volume', 'rm', ...force, 'busy');
    expect(refused.code).not.toBe(0);
    expect(refused.stderr).toContain('in use');
  }
  // Also call the driver directly, because the engine could have lost track of the container.
  const answer = await driverCall(host, 'Remove', { Name: 'busy' });
  expect(answer['Err']).toMatch(/busy.*(in use|mounted|attached)/);
  await inside(host, 'user', 'echo still > /data/works && sync /data/works');
  expect(await inside(host, 'user', 'cat /data/works')).toBe('still');
  await host.ok('rm', '-f', 'user');
  await host.ok('volume', 'rm', 'busy');
  await expectTraces(host, before);
});

test.each([
  ['a path', '../x'],
  ['a nested path', 'a/b'],
  ['a space', 'two words'],
  ['a single letter', 'a'],
  ['300 characters', 'n'.repeat(300)],
  ['letters beyond ASCII', 'дом-数据'],
  ['a leading dot', '.hidden'],
  ['a shell command', 'x;$(reboot)'],
  ['a line break', 'x\ny'],
])('a volume name with %s is rejected with the reason, and nothing is left behind', async (_what, name) => {
  const refused = await host.docker('volume', 'create', '--driver', 'openebs', '-o', 'size=100M', name);
  expect(refused.code).not.toBe(0);
  expect(refused.stderr).toMatch(/name/i);
  expect(refused.stderr).toMatch(/letters|characters|a-z/i);
  await expectTraces(host, before);
});

describe('an invalid option is rejected with its name, its value and the allowed values', () => {
  test.each<[option: string, value: string, allowed: RegExp]>([
    ['size', '0', /byte|[KMGT]/],
    ['size', '-1', /[KMGT]/],
    ['size', '10X', /[KMGT]/],
    ['size', 'much', /[KMGT]/],
    ['size', '1', /[KMGT]/],
    ['size', '9EiB', /[KMGT]/],
    ['size', '10376293541461622784', /[KMGT]|byte/],
    ['fs', 'btrfs', /ext4.*xfs/s],
    ['fs', 'ext4; reboot', /ext4.*xfs/s],
    ['colour', 'blue', /size.*fs|fs.*size/s],
    ['Size', '1G', /size/],
    ['uid', '-5', /0|number/],
    ['uid', 'bob', /number/],
    ['gid', '1.5', /number/],
    ['mode', '999', /octal/],
    ['pool', 'no-such-pool', /create it|default/],
    ['pool', '../../etc', /letters|default/],
    ['mkfs', '-F; touch /tmp/x', /allow/i],
    ['mount', 'noatime`reboot`', /allow/i],
  ])('%s=%s', async (option, value, allowed) => {
    const set = ['-o', `${option}=${value}`];
    const refused = await host.docker('volume', 'create', '--driver', 'openebs', ...set, 'wrong');
    expect(refused.code).not.toBe(0);
    expect(refused.stderr).toContain(option);
    expect(refused.stderr).toContain(value);
    expect(refused.stderr).toMatch(allowed);
    expect((await host.docker('volume', 'inspect', 'wrong')).code).not.toBe(0);
  });

  test('a rejected option leaves nothing behind', async () => {
    await expectTraces(host, before);
  });
});

test('"-o help" shows the options and creates no volume', async () => {
  const answer = await host.docker('volume', 'create', '--driver', 'openebs', '-o', 'help', 'helped');
  expect(answer.code).not.toBe(0);
  for (const option of ['size', 'fs', 'mkfs', 'mount', 'uid', 'gid', 'mode', 'pool', 'help']) {
    expect(answer.stderr).toMatch(new RegExp(`^\\s*\\W*${option}\\b`, 'm'));
  }
  await expectTraces(host, before);
});

test('"docker run" with a volume that cannot be created fails with the reason and leaves no container', async () => {
  const mount = 'type=volume,src=bad,dst=/data,volume-driver=openebs,volume-opt=fs=ntfs';
  const refused = await host.docker('run', '--rm', '--network', 'none', '--mount', mount, 'lab', 'true');
  expect(refused.code).not.toBe(0);
  expect(refused.stderr).toContain('ntfs');
  await expectTraces(host, before);
});

test('the plugin can be disabled without -f when there are no volumes, even after failed creates', async () => {
  await createVolume(host, 'gone');
  const create = ['volume', 'create', '--driver', 'openebs'];
  for (const wrong of [
    ['-o', 'fs=ntfs', 'wrong'],
    ['-o', 'size=10X', 'wrong'],
    ['two words'],
    ['-o', 'help', 'x1'],
  ])
    expect((await host.docker(...create, ...wrong)).code).not.toBe(0);
  expect((await host.docker('plugin', 'disable', 'openebs')).stderr).toContain('in use');
  await host.ok('volume', 'rm', 'gone');
  await host.ok('plugin', 'disable', 'openebs');
  await host.ok('plugin', 'enable', 'openebs');
  await createVolume(host, 'again');
  await host.ok('volume', 'rm', 'again');
  await expectTraces(host, before);
});
