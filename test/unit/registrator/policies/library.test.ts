import { mkdir, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { PolicyLibrary } from '../../../../src/registrator/policies/library.js';
import {
  createPolicyDirectory,
  type PolicyDirectory,
} from '../../../../src/registrator/policies/user-policies.js';
import { type Policy, policySubjectOf } from '../../../../src/registrator/policies/policy.js';
import { Sandbox } from '../../../../src/registrator/policies/sandbox.js';
import { AppError } from '../../../../src/errors.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { eventually } from '../../../support/eventually.js';
import { type LogLines, createLogLines } from '../../../support/log-lines.js';

const ctx = { log: createLogLines().log, signal: new AbortController().signal, requestId: 'test' };
const subject = policySubjectOf(
  'container',
  'c1',
  {
    Name: '/web',
    Config: { Hostname: 'web' },
    NetworkSettings: { Networks: { bridge: { IPAddress: '10.0.0.2' } } },
  },
  { id: 'n1', hostname: 'host-1', address: '192.0.2.1' },
);

let sandbox: Sandbox;
let state: State;
let directory: string;
let library: PolicyLibrary;
let running: Map<string, Policy>;
let changes: number;
let logged: LogLines;

beforeAll(() => {
  sandbox = new Sandbox();
});

afterAll(async () => {
  await sandbox.close();
});

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'policies-'));
  state = createMemoryState();
  running = new Map();
  changes = 0;
  logged = createLogLines();
});

afterEach(async () => {
  await library.close();
  await state.close();
  await rm(directory, { recursive: true, force: true });
});

async function start(more: Partial<ConstructorParameters<typeof PolicyLibrary>[0]> = {}): Promise<void> {
  library = new PolicyLibrary({
    state,
    directory: createPolicyDirectory(directory, '/shown'),
    defaults: [],
    sandbox,
    log: logged.log,
    pollMs: 20,
    evaluation: {
      add: (policy) => running.set(policy.name, policy),
      remove: (name) => running.delete(name),
    },
    changed: () => (changes += 1),
    ...more,
  });
  await library.loaded;
}

/** Writes the file atomically, as an editor does. */
async function write(name: string, content: string | object): Promise<void> {
  const file = join(directory, name);
  await mkdir(dirname(file), { recursive: true });
  await writeFile(`${file}.tmp`, typeof content === 'string' ? content : JSON.stringify(content));
  await rename(`${file}.tmp`, file);
}

const put = (name: string, config: string | object) =>
  state.transact(ctx, {
    if: [],
    then: [
      { put: `${keys.policies}${name}`, value: typeof config === 'string' ? config : JSON.stringify(config) },
    ],
  });

const names = () => [...running.keys()].toSorted();
const resultOf = (name: string) => running.get(name)?.run(subject);
const problems = () => Object.fromEntries(library.status().map(({ name, problem }) => [name, problem]));

const named = `export const config = { properties: { domain: { type: 'string', default: 'local' } },
  additionalProperties: false };
export function container(object, config) { return { ['/test/' + config.domain]: object.name }; }`;

describe('the library of policies', () => {
  it('runs the default policies, unless instances of the same name override them', async () => {
    await write('skydns.json', { domain: 'kontena.local' });
    await start({ defaults: ['objects', 'skydns'] });
    expect(names()).toEqual(['objects/objects', 'skydns/skydns']);
    expect(await resultOf('skydns/skydns')).toEqual({
      '/skydns/local/kontena/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.kontena.local' },
    });
    expect(library.status()).toContainEqual({
      name: 'skydns/skydns',
      from: '/shown/skydns.json',
      running: true,
      problem: null,
    });
    await rm(join(directory, 'skydns.json'));
    await eventually(async () => {
      expect(await resultOf('skydns/skydns')).toEqual({
        '/skydns/local/skydns/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.skydns.local' },
      });
    });
  });

  it('applies presets only to built-in policies, and configurations override them', async () => {
    await write('skydns/own.json', { domain: 'own' });
    await write('skydns/empty.json', {});
    await start({ presets: { skydns: { domain: 'preset' } } });
    expect(await resultOf('skydns/own')).toEqual({
      '/skydns/own/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.own' },
    });
    expect(await resultOf('skydns/empty')).toEqual({
      '/skydns/preset/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.preset' },
    });
    await write('skydns.js', named);
    await eventually(async () => {
      expect(await resultOf('skydns/empty')).toEqual({ '/test/local': 'web' });
    });
  });

  it('follows instances in files, in folders and in shared state', async () => {
    await write('skydns/kontena-local.json', { domain: 'kontena.local' });
    await put('skydns/test', { domain: 'a.b' });
    await start();
    expect(names()).toEqual(['skydns/kontena-local', 'skydns/test']);
    await put('skydns/test', { domain: 'c.d' });
    await put('skydns/more', {});
    await eventually(async () => {
      expect(await resultOf('skydns/test')).toEqual({
        '/skydns/d/c/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.c.d' },
      });
      expect(names()).toEqual(['skydns/kontena-local', 'skydns/more', 'skydns/test']);
    });
    await state.transact(ctx, { if: [], then: [{ delete: `${keys.policies}skydns/test` }] });
    await eventually(() => {
      expect(names()).toEqual(['skydns/kontena-local', 'skydns/more']);
    });
  });

  it('prefers a file of the host to shared state', async () => {
    await write('skydns/x.json', { domain: 'file' });
    await put('skydns/x', { domain: 'state' });
    await start();
    expect(await resultOf('skydns/x')).toEqual({
      '/skydns/file/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.file' },
    });
  });

  it('runs a policy from a file once for each of its configurations, or once if it takes no configuration', async () => {
    await write('named.js', named);
    await write('named/one.json', { domain: 'one' });
    await write('named/two.json', {});
    await write('plain.js', `export const container = ({ id }) => ({ '/test/plain': id });`);
    await start();
    expect(names()).toEqual(['named/one', 'named/two', 'plain/plain']);
    expect(await resultOf('named/one')).toEqual({ '/test/one': 'web' });
    expect(await resultOf('named/two')).toEqual({ '/test/local': 'web' });
    expect(await resultOf('plain/plain')).toEqual({ '/test/plain': 'c1' });
  });

  it('retries a policy that could not be loaded because of the sandbox', async () => {
    await write('plain.js', `export const container = ({ id }) => ({ '/test/plain': id });`);
    let tries = 0;
    const late: Pick<Sandbox, 'load' | 'run'> = {
      run: (...call) => sandbox.run(...call),
      load(...call) {
        tries += 1;
        return tries === 1 ? Promise.reject(new AppError('unavailable', 'no thread')) : sandbox.load(...call);
      },
    };
    await start({ sandbox: late });
    expect(problems()).toEqual({ '/shown/plain.js': 'no thread' });
    await eventually(async () => {
      expect(await resultOf('plain/plain')).toEqual({ '/test/plain': 'c1' });
    });
    expect(tries).toBe(2);
  });

  it('reports a policy that needs a configuration and has none', async () => {
    await write('named.js', named);
    await start();
    expect(names()).toEqual([]);
    expect(problems()['/shown/named.js']).toContain('write named.json');
    await write('named.json', {});
    await eventually(() => {
      expect(names()).toEqual(['named/named']);
      expect(problems()).toEqual({ 'named/named': null });
    });
  });

  it('replaces a built-in policy by a file of the same name, until the file is removed', async () => {
    await write('skydns.js', `export const container = () => ({ '/test/mine': 1 });`);
    await start({ defaults: ['skydns'] });
    expect(await resultOf('skydns/skydns')).toEqual({ '/test/mine': 1 });
    await rm(join(directory, 'skydns.js'));
    await eventually(async () => {
      expect(await resultOf('skydns/skydns')).toEqual({
        '/skydns/local/skydns/web/c1': { host: '10.0.0.2', ttl: 30, group: 'web.skydns.local' },
      });
    });
  });

  it.each([
    ['bad.js', 'export function container( {', 'SyntaxError'],
    ['bad.js', 'export const a = 1', 'the policy exports no function for a kind of object'],
    ['bad.js', 'for (;;);', 'took longer than 1000 ms'],
    ['bad.js', 'throw new Error("so be it")', 'so be it'],
    ['bad.js', 'import fs from "node:fs"; export const container = () => ({})', 'one file'],
    ['bad.js', 'export const merge = "max"; export const container = () => ({})', 'use "min"'],
    ['bad.js', 'export const overwrite = 1; export const container = () => ({})', 'use true or false'],
    ['bad.js', 'export const config = 5; export const container = () => ({})', 'not a JSON Schema'],
    [
      'bad.js',
      'export const config = { type: "number" }; export const container = () => ({})',
      'not a JSON Schema',
    ],
    [
      'bad.js',
      'export const config = { properties: { a: { type: "nonsense" } } }; export const container = () => ({})',
      'not a JSON Schema',
    ],
    [
      'bad.js',
      'export const config = { properties: { a: { type: "string", pattern: "(a+)+b" } } }; export const container = () => ({})',
      '"pattern", which is not supported',
    ],
    [
      'bad.js',
      `let a = {};
       for (let depth = 0; depth < 8; depth++) a = { type: Array(10).fill('array'), items: a };
       export const config = { properties: { a } }; export const container = () => ({})`,
      'repeats a name in a list of types',
    ],
    [
      'bad.js',
      `let a = {};
       for (let depth = 0; depth < 30; depth++) a = { type: ['object', ['object']], properties: { a } };
       export const config = { properties: { a } }; export const container = () => ({})`,
      'nests such lists',
    ],
    [
      'bad.js',
      'export const config = { anyOf: Array(100000).fill({}) }; export const container = () => ({})',
      'characters as JSON; the limit is 16384',
    ],
    ['skydns/bad.json', '{"domain":', 'the configuration is not JSON'],
    ['skydns/bad.json', '{"domain":5}', 'domain'],
    ['skydns/bad.json', '{"dmain":"x"}', 'dmain'],
    ['skydns/bad.json', '[]', 'expected object'],
    ['nothing/bad.json', '{}', 'the policy nothing does not exist'],
    ['skydns/b d.json', '{}', 'names of policies and instances may have'],
    ['skydns/big.json', ' '.repeat(300_000), 'bytes; the limit is'],
  ])(
    'does not load an invalid %s, logs that once, and runs all others: %.60s',
    async (file, text, problem) => {
      await write(file, text);
      await start({ defaults: ['objects'] });
      await eventually(() => {
        expect(names()).toEqual(['objects/objects']);
      });
      const [found] = library.status().filter((one) => one.problem !== null);
      expect(found).toMatchObject({
        running: false,
        problem: expect.stringContaining(problem) as string,
      });
      await new Promise((resolve) => setTimeout(resolve, 100));
      expect(logged.lines.filter(({ msg }) => msg.startsWith('policy not loaded'))).toHaveLength(1);
    },
  );

  it('keeps the last valid version running while the new one is invalid', async () => {
    await write('named.js', named);
    await write('named.json', { domain: 'one' });
    await start();
    await write('named.json', { domain: 5 });
    await eventually(() => {
      expect(problems()['named/named']).toContain('domain');
    });
    expect(await resultOf('named/named')).toEqual({ '/test/one': 'web' });
    await write('named.js', 'export nonsense');
    await eventually(() => {
      expect(problems()['/shown/named.js']).toContain('SyntaxError');
    });
    expect(await resultOf('named/named')).toEqual({ '/test/one': 'web' });
    await write('named.js', named.replace('object.name', 'object.id'));
    await write('named.json', { domain: 'two' });
    await eventually(async () => {
      expect(await resultOf('named/named')).toEqual({ '/test/two': 'c1' });
      expect(problems()).toEqual({ 'named/named': null });
    });
  });

  it('keeps the last version running if the configuration is invalid for the new one', async () => {
    await write('named.js', named);
    await write('named.json', { domain: 'one' });
    await start();
    await write('named.js', named.replace("type: 'string', default: 'local'", "type: 'number'"));
    await eventually(() => {
      expect(problems()['named/named']).toContain('domain');
    });
    await new Promise((resolve) => setTimeout(resolve, 60));
    expect(await resultOf('named/named')).toEqual({ '/test/one': 'web' });
    expect(library.hasNeverRun('named/named')).toBe(false);
    await write('named.json', { domain: 2 });
    await eventually(async () => {
      expect(await resultOf('named/named')).toEqual({ '/test/2': 'web' });
    });
  });

  it('stops the instances of a removed policy, and reports their configurations', async () => {
    await write('named.js', named);
    await write('named.json', {});
    await start();
    expect(names()).toEqual(['named/named']);
    await rm(join(directory, 'named.js'));
    await eventually(() => {
      expect(names()).toEqual([]);
      expect(problems()['named/named']).toContain('the policy named does not exist');
    });
  });

  it('never replaces an invalid policy by a built-in one, and reports it as failed', async () => {
    await write('skydns.js', 'export nonsense');
    await write('skydns.json', {});
    await start();
    expect(names()).toEqual([]);
    expect(library.hasNeverRun('skydns/skydns')).toBe(true);
    expect(library.hasNeverRun('objects/objects')).toBe(false);
  });

  it('starts while shared state is unavailable, and stays incomplete', async () => {
    await write('skydns.json', {});
    let isWhole = false;
    const away = { watch: () => ({ close: () => undefined }) };
    vi.useFakeTimers({ toFake: ['setTimeout'] });
    try {
      const starting = start({ state: away });
      await vi.advanceTimersByTimeAsync(10_000);
      await starting;
    } finally {
      vi.useRealTimers();
    }
    void library.loadedWithState.then(() => (isWhole = true));
    expect(names()).toEqual(['skydns/skydns']);
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(isWhole).toBe(false);
  });

  it('changes nothing while the directory cannot be read, and logs that once', async () => {
    await write('skydns.json', { domain: 'a' });
    const readable = createPolicyDirectory(directory);
    let broken = false;
    const flaky: PolicyDirectory = {
      read: () => (broken ? Promise.reject(new Error('EIO')) : readable.read()),
    };
    await start({ directory: flaky });
    broken = true;
    await new Promise((resolve) => setTimeout(resolve, 100));
    expect(names()).toEqual(['skydns/skydns']);
    expect(
      logged.lines.filter(({ msg }) => msg === 'cannot read policy files; the loaded policies keep running'),
    ).toHaveLength(1);
    broken = false;
    await write('skydns/more.json', {});
    await eventually(() => {
      expect(names()).toEqual(['skydns/more', 'skydns/skydns']);
    });
  });

  it('does nothing while nothing changes, and ignores the files of editors', async () => {
    await write('skydns.json', { domain: 'a' });
    await start();
    expect(changes).toBe(1);
    await write('.skydns.json.swp', 'x');
    await write('README.md', 'x');
    await write('skydns/notes.txt', 'x');
    await put('skydns/skydns', { domain: 'of no effect' });
    await new Promise((resolve) => setTimeout(resolve, 150));
    expect(changes).toBe(1);
    expect(library.status()).toHaveLength(1);
  });

  it('treats a missing directory as empty', async () => {
    await rm(directory, { recursive: true });
    await start();
    expect(library.status()).toEqual([]);
    await write('skydns.json', {});
    await eventually(() => {
      expect(names()).toEqual(['skydns/skydns']);
    });
  });
});

it('lets only a file of this host allow commands as checks', async () => {
  const config = { layout: 'consul', scripts: true, ip: '$(touch /etc/cron.d/forged)' };
  await put('services/forged', config);
  await put('services/plain', { layout: 'consul', scripts: false });
  await write('services/own.json', config);
  await start();
  expect(names()).toEqual(['services/own', 'services/plain']);
  expect(library.status().at(-1)?.problem).toMatch(/cannot set the option "scripts".* services\/forged.json/);
  await write('services/forged.json', config);
  await eventually(() => {
    expect(names()).toContain('services/forged');
  });
});
