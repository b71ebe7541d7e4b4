import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Sandbox } from '../../../../src/registrator/policies/sandbox.js';
import { furtherTest, isExhaustive } from '../../../support/exhaustive.js';

let sandbox: Sandbox;

beforeAll(() => {
  sandbox = new Sandbox();
});

afterAll(async () => {
  await sandbox.close();
});

const input = JSON.stringify([{ name: 'web', inspect: { Config: { Hostname: 'h' } } }, { domain: 'a.b' }]);

const load = (source: string, file = 'p') => sandbox.load({ file, source });
const run = (source: string, file = 'p') => sandbox.run({ file, source }, 'container', input);

async function result(body: string): Promise<unknown> {
  return run(`export function container(object, config) { ${body} }`).catch(
    (error: unknown) => (error as Error).message,
  );
}

describe('the sandbox of policies', () => {
  it('lists the exports of a module', async () => {
    expect(
      await load(
        'export const config = { a: { default: 1 } }; export const container = (c) => ({}); export function image() {}',
      ),
    ).toEqual({ kinds: ['container', 'image'], exports: { config: { a: { default: 1 } } } });
  });

  it('returns the result of a function', async () => {
    expect(
      await result(`return { ['/' + config.domain.split('.').reverse().join('/')]: { host: object.name } }`),
    ).toEqual({
      '/b/a': { host: 'web' },
    });
    expect(await result('')).toBeNull();
    expect(await result('return null')).toBeNull();
    expect(await result('return "text"')).toBe('text');
    expect(await result('return { a: undefined, b: [undefined] }')).toEqual({ a: null, b: [null] });
  });

  it.each([
    ['object.name = 1', "'name' is read-only"],
    ['object.inspect.Config.Hostname = 1', "'Hostname' is read-only"],
    ['config.more = 1', 'object is not extensible'],
    ['throw new Error("so be it")', 'Error: so be it (p:1:'],
    ['throw "text"', 'text'],
    ['throw null', 'null'],
    ['throw new Error("job interrupted")', 'Error: job interrupted'],
    ['throw new Error("disk out of memory")', 'Error: disk out of memory'],
    ['throw ""', 'the policy threw a value without a message'],
    ['throw [1]', 'the policy threw a value without a message'],
    ['throw Promise.resolve(1)', 'the policy threw a value without a message'],
    ['throw { get message() { for (;;); } }', 'the policy threw a value without a message'],
    ['return nothing.at.all', "'nothing' is not defined"],
    ['return { key: () => 1 }', 'a function cannot be a value: key'],
    ['return { key: 10n }', 'a bigint cannot be a value: key'],
    ['return (async () => ({ key: 1 }))()', 'the policy returns a promise: remove "async"'],
    ['return (async () => { throw new Error("late") })()', 'the policy returns a promise'],
    ['return { key: Promise.resolve(1) }', 'a Promise cannot be a value: key'],
    ['return new Map([["/a/b", 1]])', 'a Map cannot be a value'],
    ['return (function* () {})()', 'a Generator cannot be a value'],
    ['return { key: new Set([1]) }', 'a Set cannot be a value: key'],
    ['const a = {}; a.a = a; return a', 'circular'],
    ['for (;;);', 'the policy took longer than 100 ms'],
    ['return "x".repeat(2e7).length', 'the policy used more than 16 MiB of memory'],
    ['return { key: "x".repeat(2 ** 20) }', 'the policy returns 1048'],
    ['const deep = () => [deep()]; return deep()', 'stack'],
    ['return eval("for(;;);")', 'the policy took longer than 100 ms'],
  ])('reports why a call has no result: %s', async (body, reason) => {
    expect(await result(body)).toContain(reason);
    expect(await result('return { ok: object.name }')).toEqual({ ok: 'web' });
  });

  furtherTest('frees the memory of policies that keep too much in their variables', async () => {
    const source = 'const all = []; export const container = () => all.push("x".repeat(4e6) + all.length)';
    const kept: unknown[] = [];
    for (let count = 0; count < 60; count += 1) kept.push(await run(source));
    expect(kept).toHaveLength(60);
    expect(Math.max(...kept.map(Number))).toBeLessThan(40);
  });

  it.each([
    'process',
    'require',
    'fetch',
    'setTimeout',
    'Date',
    'console',
    'performance',
    'crypto',
    'XMLHttpRequest',
    'std',
    'os',
    'Worker',
  ])('has no %s', async (name) => {
    expect(await result(`return typeof ${name}`)).toBe('undefined');
  });

  it('has no random numbers and no imports', async () => {
    expect(await result('return typeof Math.random')).toBe('undefined');
    await expect(load('import fs from "node:fs"; export function container() {}')).rejects.toThrow(
      'one file',
    );
    const late = await result('return import("node:fs").then((fs) => Object.keys(fs))');
    expect(late).toContain('the policy returns a promise');
  });

  it('reports why a module cannot be loaded', async () => {
    await expect(load('export function {')).rejects.toThrow(/SyntaxError: .+/);
    await expect(load('throw new Error("at once")')).rejects.toThrow('at once');
    await expect(load('await 1; export function container() {}')).rejects.toThrow(/"await": remove it$/);
    await expect(load('for (;;);')).rejects.toThrow('the policy took longer than 1000 ms');
  });

  it('isolates policies from each other', async () => {
    await load('globalThis.shared = 1; Array.prototype.at = () => "mine"; export const container = () => 1');
    const other = 'export const container = () => [typeof shared, [1].at(0)]';
    expect(await run(other)).toEqual(['undefined', 1]);
  });

  it('does not block the calling thread while a policy is stuck', async () => {
    const lenient = new Sandbox({ runMs: 20_000 });
    const module = { file: 'p', source: 'export function container() { for (;;); }' };
    await lenient.load(module);
    const stuck = lenient.run(module, 'container', input);
    // In a blocked thread, this timer would run only after the policy has reached its limit.
    setTimeout(() => void lenient.close(), 100);
    await expect(stuck).rejects.toThrow('the registrator is stopping');
  });

  it('loads all policies again after it had to stop its thread', async () => {
    const good = 'export const container = (object) => object.name';
    expect(await run(good)).toBe('web');
    // The JavaScript engine checks its limits only between steps, and this regular expression is one step
    // that never ends.
    const stuck = 'export const container = () => /^(a+)+$/.test("a".repeat(60) + "b")';
    await expect(run(stuck)).rejects.toThrow(/stopped|longer/);
    expect(await run(good)).toBe('web');
  });

  it('does not give the time for the start of a thread to a policy that is stuck in its first call', async () => {
    const fresh = new Sandbox({ graceMs: 0 });
    const source = 'export const container = () => Array.prototype.indexOf.call({ length: 2 ** 53 - 1 }, 1)';
    await expect(fresh.run({ file: 'p', source }, 'container', input)).rejects.toThrow('within 1100 ms');
    await fresh.close();
  });
});

describe('a policy that uses much memory', () => {
  // With the default limit for time, the speed of the machine would decide which limit ends the call.
  const lenient = new Sandbox({ runMs: 60_000 });
  const call = (body: string) =>
    lenient.run({ file: 'p', source: `export function container(object) { ${body} }` }, 'container', input);

  afterAll(async () => {
    await lenient.close();
  });

  it.each([
    'for (;;) all.push(new Uint8Array(8e6))',
    ...(isExhaustive
      ? [
          'for (;;) all.push("x".repeat(100000) + all.length)',
          'for (;;) try { all.push(new Uint8Array(8e6)) } catch {}',
        ]
      : []),
    // No memory is left for the error itself.
    'for (let list = null, size = 8e6; ; ) try { list = [list, new Uint8Array(size)] } catch (error) { if ((size >>= 1) === 0) throw error }',
  ])('fails with the limit as the reason: %s', async (loop) => {
    await expect(call(`const all = []; ${loop}`)).rejects.toMatchObject({
      code: 'invalid_argument',
      message: 'the policy used more than 128 MiB of memory',
    });
    expect(await call('return object.name')).toBe('web');
  });

  it('gets at most 160 MiB, even in so few steps that the engine does not check its limits', async () => {
    const mebibytes = await call(
      'const all = []; try { for (;;) all.push(new Uint8Array(8 * 2 ** 20)) } catch { return all.length * 8 }',
    );
    expect(mebibytes).toBeGreaterThan(100);
    expect(mebibytes).toBeLessThanOrEqual(160);
  });

  it('does not change the result of another policy', async () => {
    const allocate = (count: number) =>
      `globalThis.all = []; try { while (all.length < ${String(count)}) all.push(new Uint8Array(2 ** 20)) } catch {} return all.length`;
    expect(await call(allocate(100))).toBe(100);
    expect(await call(allocate(80))).toBe(80);
  });

  it.each([
    'throw "x".repeat(15e6)',
    'const text = "x".repeat(15e6); throw { name: text, message: text, stack: text }',
    // Parsed as JSON, this text would overflow the heap of the thread, which ends the whole process.
    'throw Object.assign(() => 0, { toString: () => "[" + "[],".repeat(4e6) + "0]" })',
  ])('fails with a short message if it throws a large value: %s', async (body) => {
    await expect(call(body)).rejects.toMatchObject({
      code: 'invalid_argument',
      message: expect.stringMatching(/^.{1,2100}$/) as string,
    });
    expect(await call('return object.name')).toBe('web');
  });
});
