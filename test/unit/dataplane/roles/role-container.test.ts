import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { createRoleContainers, type RoleContainer } from '../../../../src/dataplane/roles/role-container.js';
import { PortTakenError, SameNodeIdError } from '../../../../src/dataplane/roles/role-client.js';
import { specHashOf } from '../../../../src/dataplane/roles/role-directory.js';
import type { Engine } from '../../../../src/docker/engine.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { untilTrue } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const NAME = 'openebs-target-v1';
const within = (ms: number): Ctx => ({
  log: createLog('silent'),
  signal: AbortSignal.timeout(ms),
  requestId: 'test',
});
const ctx = within(60_000);

let root: string;
let roles: FakeRole[] = [];

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'role-'));
});

afterEach(async () => {
  await Promise.all(roles.map((role) => role.stop()));
  [roles, repairs] = [[], []];
  rmSync(root, { recursive: true });
});

const directory = () => join(root, 'var/lib/openebs/containers', NAME);

/**
 * Speaks the protocol of plugin/roles/Role.pm: one command per connection, and one line of JSON as the
 * answer.
 */
class FakeRole {
  state = 'ready';
  error = '';
  code: string | null = null;
  generation = '';
  /** False: it ignores `reload`. */
  applies = true;
  /** Commands that it does not support. */
  unknown: readonly string[] = [];
  /** How long it works before it answers a command, in milliseconds. */
  delays: Readonly<Record<string, number>> = {};
  readonly commands: string[] = [];
  #ending: NodeJS.Timeout | undefined;
  readonly #server = net.createServer((socket) => {
    socket.on('error', () => undefined);
    socket.once('data', (data) => {
      const command = data.toString().trim();
      this.commands.push(command);
      if (this.unknown.includes(command)) return void socket.end('{"error":"unknown command"}\n');
      // It stops after a moment, and answers until then.
      if (command === 'end') this.#ending ??= setTimeout(() => void this.stop(), 20);
      if (command === 'reload' && this.applies) this.#apply();
      const { state, error, code, generation } = this;
      const status = { role: 'target', image: 'i', state, error, code, generation, device: null };
      const answer = () => socket.end(`${JSON.stringify(status)}\n`);
      if (command in this.delays) setTimeout(answer, this.delays[command]);
      else answer();
    });
  });

  #apply(): void {
    const spec = readFileSync(join(directory(), 'spec'), 'utf8');
    this.generation = /^generation (\S+)$/m.exec(spec)?.[1] ?? '';
  }

  async start(): Promise<this> {
    this.#ending = undefined;
    roles.push(this);
    mkdirSync(directory(), { recursive: true });
    this.#apply();
    await new Promise<void>((resolve) => this.#server.listen(join(directory(), 'ctl'), resolve));
    return this;
  }

  async stop(): Promise<void> {
    if (this.#server.listening) await new Promise((resolve) => this.#server.close(resolve));
  }
}

/** An engine that rejects all calls except the given ones. */
function fakeEngine(given: Partial<Engine>): Engine {
  const refuse = (call: string) => () => Promise.reject(new AppError('internal', `unexpected call: ${call}`));
  return stub<Engine>({
    answers: refuse('answers'),
    ensureImage: refuse('ensureImage'),
    imageState: () => 'ready',
    cephImage: {
      reference: '',
      isOffered: refuse('isOffered'),
      prepare: refuse('prepare'),
      require: refuse('require'),
    },
    ownContainers: refuse('ownContainers'),
    removeOrphanedContainers: refuse('removeEnded'),
    ensureContainer: refuse('ensureContainer'),
    removeContainer: refuse('removeContainer'),
    createAsleep: refuse('createAsleep'),
    ...given,
  });
}

let repairs: string[] = [];

const over = (given: Partial<Engine>) =>
  createRoleContainers(fakeEngine(given), createHostPaths(root, '/mnt'), ({ name }, what) => {
    repairs.push(`${name} ${what}`);
  });

const wanted = (epoch: number): RoleContainer => ({
  container: {
    name: NAME,
    command: ['target'],
    labels: {},
    capabilities: [],
    devices: [],
    deviceRules: [],
    securityOptions: [],
    stopTimeoutSeconds: 10,
  },
  spec: {
    lines: [
      ['volume', 'v1'],
      ['admit', `iqn.a user-${String(epoch)} secret-${String(epoch)}`],
    ],
    secrets: { [`secret-${String(epoch)}`]: `s3cr3t-${String(epoch)}` },
  },
});

/** An engine whose container starts at once. */
function runningEngine() {
  const role = new FakeRole();
  const started: { name: string; binds: unknown; environment: string }[] = [];
  const engine: Partial<Engine> = {
    answers: () => Promise.resolve(true),
    ensureContainer: async (_ctx, spec, onCreate) => {
      started.push({ name: spec.name, binds: spec.binds, environment: JSON.stringify(spec) });
      onCreate?.('created');
      await role.start();
    },
  };
  return { engine, role, started };
}

describe('a role', () => {
  it('starts after its spec and secrets are in files that only root can read', async () => {
    const { engine, started } = runningEngine();
    const status = await over(engine).ensure(ctx, wanted(1));
    expect(status).toMatchObject({ state: 'ready', specHash: specHashOf(wanted(1).spec) });
    expect(started).toMatchObject([
      { name: NAME, binds: [{ source: `/var/lib/openebs/containers/${NAME}`, target: '/spec' }] },
    ]);
    expect(started[0]?.environment).not.toContain('s3cr3t');
    expect(readFileSync(join(directory(), 'secret-1'), 'utf8')).toBe('s3cr3t-1');
    expect(readFileSync(join(directory(), 'spec'), 'utf8')).not.toContain('s3cr3t');
    for (const file of ['spec', 'secret-1'])
      expect(statSync(join(directory(), file)).mode & 0o777).toBe(0o600);
    expect(statSync(dirname(directory())).isDirectory()).toBe(true);
    expect(statSync(directory()).mode & 0o077).toBe(0);
  });

  it('needs no engine if it already runs with the requested spec', async () => {
    const { engine } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    await expect(over({}).ensure(ctx, wanted(1))).resolves.toMatchObject({ state: 'ready' });
  });

  it('reloads a changed spec without a restart, and old secrets are removed', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    const status = await over({}).ensure(ctx, wanted(2));
    expect(status.specHash).toBe(specHashOf(wanted(2).spec));
    expect(role.commands).toContain('reload');
    expect(readdirSync(directory()).sort()).toEqual(['ctl', 'secret-2', 'spec']);
  });

  it.each([
    ['its last lines', 'spec', (text: string) => text.slice(0, text.indexOf('\n') + 1)],
    ['a value', 'spec', (text: string) => text.replace('volume v1', 'volume v2')],
    ['its checksum', 'spec', (text: string) => text.slice(0, -4)],
    ['a secret', 'secret-1', () => 'other'],
  ])('gets its spec again, and reloads it, after damage to %s', async (_what, file, damage) => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    const whole = readFileSync(join(directory(), file), 'utf8');
    writeFileSync(join(directory(), file), damage(whole));
    expect(readFileSync(join(directory(), file), 'utf8')).not.toBe(whole);
    expect((await over({}).observe(ctx, NAME)).specHash).toBeNull();
    role.commands.length = 0;
    await over({}).ensure(ctx, wanted(1));
    expect(role.commands).toContain('reload');
    expect(readFileSync(join(directory(), file), 'utf8')).toBe(whole);
    expect((await over({}).observe(ctx, NAME)).specHash).toBe(specHashOf(wanted(1).spec));
  });

  it('is not ready until it has applied the spec', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    role.applies = false;
    await expect(over({}).ensure(within(200), wanted(2))).rejects.toMatchObject({
      code: 'deadline_exceeded',
    });
  });

  it('is found when it starts while the engine does not answer, as after a reboot', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    await role.stop();
    let questions = 0;
    const booting: Partial<Engine> = {
      answers: async () => {
        if (++questions === 2) await new FakeRole().start();
        return false;
      },
    };
    await expect(over(booting).ensure(ctx, wanted(1))).resolves.toMatchObject({ state: 'ready' });
    expect(questions).toBe(2);
  });

  it('is found when it starts while the engine delays its answer', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    await role.stop();
    const silent: Partial<Engine> = {
      answers: async () => {
        await new FakeRole().start();
        return new Promise<boolean>(() => undefined);
      },
    };
    await expect(over(silent).ensure(within(3000), wanted(1))).resolves.toMatchObject({ state: 'ready' });
  });

  it('is started again after somebody has stopped it', async () => {
    const { engine, role, started } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    role.state = 'draining';
    setTimeout(() => {
      void role.stop().then(() => (role.state = 'ready'));
    }, 100);
    await expect(over(engine).ensure(ctx, wanted(1))).resolves.toMatchObject({ state: 'ready' });
    expect(started).toHaveLength(2);
    expect(repairs).toHaveLength(1);
  });

  it('may be silent for seconds while it starts, as a target on a busy host is', async () => {
    const { engine, role, started } = runningEngine();
    role.delays = { status: 5500 };
    await expect(over(engine).ensure(within(20_000), wanted(1))).resolves.toMatchObject({ state: 'ready' });
    expect(started).toHaveLength(1);
  });

  it('may be silent for seconds while the engine starts it after a reboot', async () => {
    const role = new FakeRole();
    role.delays = { status: 5500 };
    const booting: Partial<Engine> = {
      answers: async () => {
        await role.start();
        return new Promise<boolean>(() => undefined);
      },
    };
    const ready = over(booting).ensure(within(20_000), wanted(1));
    await untilTrue(() => role.commands.length > 0);
    role.delays = {};
    await expect(ready).resolves.toMatchObject({ state: 'ready' });
  });

  it('may be silent for seconds while it applies a new spec', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(within(20_000), wanted(1));
    role.delays = { reload: 5500 };
    await expect(over({}).ensure(within(20_000), wanted(2))).resolves.toMatchObject({ state: 'ready' });
  });

  it('is started less and less often if it keeps failing', async () => {
    let starts = 0;
    const failing: Partial<Engine> = {
      answers: () => Promise.resolve(true),
      ensureContainer: () => {
        starts += 1;
        return Promise.resolve();
      },
    };
    await expect(over(failing).ensure(within(10_000), wanted(1))).rejects.toMatchObject({
      code: 'deadline_exceeded',
      message: expect.stringContaining('its container does not answer') as string,
    });
    expect(starts).toBe(3);
  });

  it('cannot start while the engine does not answer', async () => {
    const ensuring = over({ answers: () => Promise.resolve(false) }).ensure(within(250), wanted(1));
    await expect(ensuring).rejects.toMatchObject({
      code: 'unavailable',
      message: `cannot start the container ${NAME}: the Docker engine does not answer`,
    });
  });

  it('gets a moment to recover from an error', async () => {
    const { engine, role } = runningEngine();
    role.state = 'error';
    role.error = 'port taken: cannot listen on 127.0.0.1:13260';
    setTimeout(() => {
      role.state = 'ready';
      role.error = '';
    }, 200);
    await expect(over(engine).ensure(ctx, wanted(1))).resolves.toMatchObject({ state: 'ready' });
  });

  it('reports its own error message before the timeout if it does not recover from an error', async () => {
    const { engine, role } = runningEngine();
    role.state = 'error';
    role.error = 'port taken: cannot listen on 127.0.0.1:13260';
    await expect(over(engine).ensure(ctx, wanted(1))).rejects.toMatchObject({
      code: 'unavailable',
      message: `${NAME} is not ready: port taken: cannot listen on 127.0.0.1:13260`,
    });
  });

  it('reports a taken port by its code, whatever the text', async () => {
    const { engine, role } = runningEngine();
    Object.assign(role, { state: 'error', error: 'any text', code: 'port_taken' });
    await expect(over(engine).ensure(ctx, wanted(1))).rejects.toBeInstanceOf(PortTakenError);
  });

  it('reports a clone of this host by its code, whatever the text', async () => {
    const { engine, role } = runningEngine();
    Object.assign(role, { state: 'error', error: 'any text', code: 'same_node_id' });
    await expect(over(engine).ensure(ctx, wanted(1))).rejects.toBeInstanceOf(SameNodeIdError);
  });

  it('counts as repaired only if it had been started before', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    await over(engine).ensure(ctx, wanted(2));
    expect(repairs).toEqual([]);
    await role.stop();
    await over(engine).ensure(ctx, wanted(2));
    await role.stop();
    const stopped: Partial<Engine> = {
      ...engine,
      ensureContainer: async (_ctx, _spec, onCreate) => {
        onCreate?.('replaced');
        await role.start();
      },
    };
    await over(stopped).ensure(ctx, wanted(2));
    expect(repairs).toEqual([
      `${NAME} container was missing: recreated`,
      `${NAME} container was not running: recreated`,
    ]);
  });

  it('causes an error if its answer is invalid', async () => {
    const { engine, role } = runningEngine();
    role.state = 'dreaming';
    await expect(over(engine).ensure(ctx, wanted(1))).rejects.toThrow('invalid answer');
  });

  it('is observed as absent, as silent, and as running', async () => {
    const { engine, role } = runningEngine();
    expect(await over({}).observe(ctx, NAME)).toEqual({
      present: false,
      specHash: null,
      settings: new Map(),
      status: null,
      forgotten: false,
    });
    await over(engine).ensure(ctx, wanted(1));
    const specHash = specHashOf(wanted(1).spec);
    expect(await over({}).observe(ctx, NAME)).toMatchObject({
      present: true,
      specHash,
      settings: new Map([['generation', specHash], ...wanted(1).spec.lines]),
      status: { specHash },
    });
    await role.stop();
    expect(await over({}).observe(ctx, NAME)).toMatchObject({ present: true, specHash, status: null });
  });

  it('is recreated from another image, which does not count as a repair', async () => {
    const { engine, role, started } = runningEngine();
    const repairs: string[] = [];
    const removed: string[] = [];
    const working = createRoleContainers(
      fakeEngine({
        ...engine,
        removeContainer: async (_ctx, name) => {
          removed.push(name);
          await role.stop();
        },
      }),
      createHostPaths(root, '/mnt'),
      (_container, what) => repairs.push(what),
    );
    await working.ensure(ctx, wanted(1));
    await working.recreate(ctx, wanted(1));
    expect(removed).toEqual([NAME]);
    expect(started).toHaveLength(2);
    expect(repairs).toEqual([]);
    expect(await working.list()).toEqual([NAME]);
  });

  it('is removed with its secrets, but only if the engine can stop it', async () => {
    const { engine } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    const failing = over({ removeContainer: () => Promise.reject(new AppError('unavailable', 'no engine')) });
    await expect(failing.remove(ctx, NAME, 5)).rejects.toThrow('no engine');
    expect(await over({}).list()).toEqual([NAME]);
    const asked: number[] = [];
    const working = over({
      removeContainer: (_ctx, _name, graceSeconds) => {
        asked.push(graceSeconds);
        return Promise.resolve();
      },
    });
    await working.remove(ctx, NAME, 5);
    expect(asked).toEqual([5]);
    expect(await working.list()).toEqual([]);
  });
});

describe('the cleanup before a role is removed', () => {
  it.each(['remove', 'discard'] as const)(
    "can still read the role's notes, and is repeated if it was interrupted: %s",
    async (how) => {
      const { engine } = runningEngine();
      await over(engine).ensure(ctx, wanted(1));
      writeFileSync(join(directory(), 'device'), '/dev/loop9001');
      const calls: string[] = [];
      const roles = over({
        answers: () => Promise.resolve(true),
        removeContainer: () => {
          calls.push('container');
          return Promise.resolve();
        },
      });
      const end = (last: () => Promise<void>) =>
        how === 'remove' ? roles.remove(ctx, NAME, 5, last) : roles.forceRemove(ctx, NAME, last);
      await expect(end(() => Promise.reject(new Error('cut off')))).rejects.toThrow('cut off');
      expect(await roles.list()).toEqual([NAME]);
      await end(async () => {
        calls.push((await roles.readRoleFile(NAME, 'device')) ?? 'none');
      });
      expect(calls).toEqual(['container', 'container', '/dev/loop9001']);
      expect(await roles.list()).toEqual([]);
    },
  );
});

describe('a role that still runs after the engine has removed its container', () => {
  const removeContainer = () => Promise.resolve();

  it('is stopped over its control socket before its directory is removed', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    await over({ removeContainer }).remove(ctx, NAME, 5);
    expect(role.commands).toContain('end');
    expect(existsSync(directory())).toBe(false);
    await over(engine).ensure(ctx, wanted(1));
    await over({ ...engine, removeContainer }).recreate(ctx, wanted(1));
    expect(repairs).toEqual([]);
  });

  it('is marked as unknown to the engine until the plugin recreates it, which counts as a repair', async () => {
    const { engine } = runningEngine();
    const roles = over({ ...engine, removeContainer });
    await roles.ensure(ctx, wanted(1));
    roles.noteForgotten([NAME]);
    expect(await roles.observe(ctx, NAME)).toMatchObject({ forgotten: true });
    await roles.recreate(ctx, wanted(1));
    expect(await roles.observe(ctx, NAME)).toMatchObject({ forgotten: false });
    expect(repairs).toEqual([expect.stringContaining('reported the running container as exited')]);
  });

  it('is reported and kept if it does not support the command to stop', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    role.unknown = ['end'];
    await expect(over({ removeContainer }).remove(ctx, NAME, 5)).rejects.toMatchObject({
      code: 'unavailable',
      message: `${NAME} is still running, but the Docker engine cannot stop it: restart this host when you can`,
    });
    expect(existsSync(directory())).toBe(true);
  });
});

describe('a role that is discarded', () => {
  it('is stopped over its control socket before the engine removes its container', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    role.commands.length = 0;
    const removed: string[][] = [];
    const removeContainer = (_ctx: unknown, name: string): Promise<void> => {
      removed.push([name, ...role.commands]);
      return Promise.resolve();
    };
    await over({ answers: () => Promise.resolve(true), removeContainer }).forceRemove(ctx, NAME);
    expect(removed).toEqual([[NAME, 'abandon']]);
    expect(existsSync(directory())).toBe(false);
  });

  it('is stopped even while the engine starts, and the remaining container is reported', async () => {
    const { engine, role } = runningEngine();
    await over(engine).ensure(ctx, wanted(1));
    role.commands.length = 0;
    await expect(
      over({ answers: () => Promise.resolve(false) }).forceRemove(ctx, NAME),
    ).rejects.toMatchObject({
      code: 'unavailable',
    });
    expect(role.commands).toEqual(['abandon']);
    expect(existsSync(directory())).toBe(true);
  });
});
