/** What `snapshot create` says and asks before it begins, and how the other commands treat failures. */
import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type CommandContext, exitCodes, Failure } from '../../../../../src/cli/command.js';
import {
  createSnapshot,
  inspectSnapshots,
  listSnapshots,
  removeSnapshots,
  rollBack,
} from '../../../../../src/services/snapshots/cli/snapshots.js';
import type { SnapshotCost } from '../../../../../src/dataplane/pools/snapshots.js';
import { UP_TO_DISK } from '../../../../../src/lib/size.js';
import { runAsUser } from '../../../../support/run-as-user.js';
import { stub } from '../../../../support/stub.js';

const GIB = 2 ** 30;
const snapshot = { volume: 'db', name: 'first', operation: 'op', createdAt: '2026-01-01T00:00:00Z' };

/** A plugin whose snapshot has this cost. `typed` is the user's answer; without it, there is no terminal. */
function setUp(cost: Partial<SnapshotCost>, typed?: string) {
  const printed: string[] = [];
  const posted: object[] = [];
  const operation = { id: 'op', step: 'taking the snapshot', ending: null, error: '' };
  const states = [
    { state: 'running', progress: { doneBytes: GIB, totalBytes: 4 * GIB } },
    { state: 'succeeded', progress: null },
  ];
  const answers: Record<string, (volume: unknown) => unknown> = {
    '/v1/snapshots/cost': () => ({ isInstant: false, copyBytes: 4 * GIB, holdMs: 0, ...cost }),
    '/v1/operations': () => ({ operations: [{ ...operation, ...states.shift() }] }),
    '/v1/volumes': () => ({ volumes: ['far', 'db'].map((name) => ({ name, status: { snapshots: 1 } })) }),
    '/v1/snapshots': (volume) => {
      if (volume === 'far') throw new Failure(exitCodes.failed, 'host web2 does not answer');
      return {
        snapshots: [
          {
            ...snapshot,
            kind: 'schedule',
            sizeBytes: GIB,
            whyKept: volume === 'db' ? ['daily 1 of 7', 'being cloned'] : [],
          },
        ],
      };
    },
  };
  const admin = adminClientOf(({ method, path, input }) => {
    if (method === 'GET') return Promise.resolve(input['volume']).then(answers[path]);
    posted.push(input);
    return Promise.resolve({ id: 'op' });
  });
  const context = stub<CommandContext>({
    admin,
    input: { isTerminal: typed !== undefined, readLine: () => Promise.resolve(typed ?? null) },
    printError: (text) => printed.push(text),
  });
  const create = (yes = false) => createSnapshot({ names: ['db'], options: { yes } }, context);
  return { context, create, posted, printed };
}

it('says the size and the wait of a copy first, and shows its progress', async () => {
  const { create, posted, printed } = setUp({ holdMs: 5000 });
  expect((await create()).text).toBe('db@first\n');
  expect(printed[0]).toBe('The snapshot of volume db is a copy of 4 GiB. Writers will wait for about 5 s.\n');
  expect(printed).toContain('taking the snapshot: 1 GiB of 4 GiB\n');
  expect(posted).toEqual([{ volume: 'db', maxHoldMs: 5000 }]);
});

it.each([
  ['the user agrees', 'y', false],
  ['--yes is given', undefined, true],
])('holds writers for more than 5 s if %s', async (_how, typed, yes) => {
  const { create, posted } = setUp({ holdMs: 5001 }, typed);
  await create(yes);
  expect(posted).toEqual([{ volume: 'db' }]);
});

it.each([
  ['', 'no snapshot was taken'],
  [undefined, 'add --yes'],
])('does not hold them for that long after the answer %j', async (typed, message) => {
  const { create, posted } = setUp({ isInstant: true, holdMs: 5001 }, typed);
  await expect(create()).rejects.toThrow(message);
  expect(posted).toEqual([]);
});

it('lists the snapshots of other volumes if one host does not answer', async () => {
  const output = await listSnapshots(
    { names: [], options: { filter: [], quiet: true, why: false } },
    setUp({}).context,
  );
  expect(output).toMatchObject({ text: 'db@first\n', notes: ['host web2 does not answer'], exitCode: 1 });
});

it.each([
  ['db', true, /shared +daily 1 of 7, being cloned\n$/],
  ['mail', true, /shared +expired\n$/],
  ['db', false, /shared\n$/],
])('lists the snapshots of %s, with --why: %s', async (volume, why, end) => {
  const call = { names: [volume], options: { filter: [], quiet: false, why } };
  expect((await listSnapshots(call, setUp({}).context)).text).toMatch(end);
});

it('removes nothing if one argument is wrong', () => {
  const { context, posted } = setUp({});
  expect(() => removeSnapshots({ names: ['db@first', 'db'], options: { force: false } }, context)).toThrow(
    'use VOLUME@NAME',
  );
  expect(posted).toEqual([]);
});

it.each([
  ['the user agrees', 'y', {}, true],
  ['--yes is given', undefined, { yes: true }, true],
  ['the user declines', 'n', {}, false],
  ['there is no terminal', undefined, {}, false],
  ['--dry-run is given', 'y', { dryRun: true }, false],
])('a rollback shows its plan, and if %s (%s, %j), begins: %s', async (_how, typed, given, begins) => {
  const { context, posted, printed } = setUp({}, typed);
  const options = { at: undefined, restart: false, dryRun: false, yes: false, ...given };
  const { text } = await rollBack({ names: ['db'], options }, context).catch(() => ({ text: '' }));
  expect(printed.join('') + text).toMatch(/^back to +202.* ago\nsnapshot +first \(schedule\)$/m);
  expect(posted.some((input) => 'snapshot' in input)).toBe(begins);
});

it('a rollback needs root', async () => {
  expect(await runAsUser('snapshot rollback db@noon --restart'.split(' '))).toBe(
    'this command needs root. Run:\n  sudo docker openebs snapshot rollback db@noon --restart\n',
  );
});

it.each([
  [UP_TO_DISK, 'no limit'],
  [0, '64 GiB'],
])(
  'shows the size of a snapshot only if its volume has a limit (autogrow %d)',
  async (autogrowBytes, size) => {
    const volumes = [{ name: 'db', status: { snapshots: 1, autogrowBytes, provision: 'thin' } }];
    const snapshots = [{ ...snapshot, kind: 'manual', sizeBytes: 64 * GIB, whyKept: [] }];
    const context = stub<CommandContext>({
      admin: adminClientOf(() => Promise.resolve({ volumes, snapshots })),
    });
    expect((await listSnapshots({ names: [], options: { filter: [] } }, context)).text).toContain(size);
    expect((await inspectSnapshots({ names: ['db@first'], options: {} }, context)).text).toContain(size);
  },
);
