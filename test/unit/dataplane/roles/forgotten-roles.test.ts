import { beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createForgottenWatch } from '../../../../src/dataplane/roles/role-checks.js';
import type { OwnContainer } from '../../../../src/docker/containers.js';
import { createLog } from '../../../../src/log.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let answers: boolean;
let booked: Map<string, OwnContainer>;
/** Running roles with their devices; an error for a role that hangs. */
let running: Map<string, string | null | Error>;
let forgotten: readonly string[];
/** Runs while the roles are being queried. */
let meanwhile: () => void;

beforeEach(() => {
  answers = true;
  booked = new Map();
  running = new Map();
  forgotten = [];
  meanwhile = () => undefined;
});

const watch = (sureMs: number) =>
  createForgottenWatch(
    {
      engine: {
        answers: () => Promise.resolve(answers),
        ownContainers: () => Promise.resolve(new Map(booked)),
      },
      roles: {
        list: () => Promise.resolve([...running.keys(), 'openebs-target-away']),
        observe: (_ctx, name) => {
          meanwhile();
          const device = running.get(name);
          if (device instanceof Error) return Promise.reject(device);
          const status = {
            role: 'any',
            state: 'ready' as const,
            error: '',
            specHash: 'g',
            image: 'i',
            device,
          };
          return Promise.resolve({
            present: true,
            specHash: 'g',
            settings: new Map(),
            status: device === undefined ? null : status,
          });
        },
        noteForgotten: (names) => {
          forgotten = names;
        },
      },
    },
    sureMs,
  );

const runs = { volume: 'a', runs: true };

it('the check of running roles finds those that the engine reports as exited or missing', async () => {
  for (const name of ['openebs-target-a', 'openebs-target-b', 'openebs-etcd']) running.set(name, null);
  running.set('openebs-initiator-hung', new Error('it hangs'));
  booked.set('openebs-target-a', runs).set('openebs-target-b', { volume: 'b', runs: false });
  const look = watch(0);
  await look(ctx);
  expect(forgotten).toEqual(['openebs-target-b', 'openebs-etcd']);
  booked.set('openebs-target-b', runs).set('openebs-etcd', runs);
  await look(ctx);
  expect(forgotten).toEqual([]);
});

it('the check of running roles waits until the engine has had time to report a start', async () => {
  running.set('openebs-target-a', null);
  const look = watch(50);
  const lookLater = async () => {
    await new Promise((resolve) => setTimeout(resolve, 60));
    await look(ctx);
  };
  await look(ctx);
  expect(forgotten).toEqual([]);
  booked.set('openebs-target-a', runs);
  await lookLater();
  booked.clear();
  await look(ctx);
  expect(forgotten).toEqual([]);
  answers = false;
  await lookLater();
  answers = true;
  await look(ctx);
  expect(forgotten).toEqual([]);
  await lookLater();
  expect(forgotten).toEqual(['openebs-target-a']);
});

it('the check of running roles ignores a role that starts during the check', async () => {
  running.set('openebs-target-a', null);
  meanwhile = () => booked.set('openebs-target-a', runs);
  await watch(0)(ctx);
  expect(forgotten).toEqual([]);
});

it('the check of running roles reports an initiator if the engine lists it as exited while its device is in use', async () => {
  running.set('openebs-initiator-a', '/dev/loop9001').set('openebs-target-b', null);
  booked.set('openebs-initiator-a', { volume: 'db', runs: false });
  await expect(watch(0)(ctx)).rejects.toThrow(/as exited: openebs-initiator-a \(volume db\)/);
  expect(forgotten).toContain('openebs-target-b');
});
