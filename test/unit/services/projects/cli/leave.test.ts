/** The order in which `cluster leave --to` acts, and when it does not leave. */
import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type Call, type CommandContext, exitCodes, Failure } from '../../../../../src/cli/command.js';
import { afterMovingAway } from '../../../../../src/services/projects/cli/leave.js';
import { stub } from '../../../../support/stub.js';

const shop = {
  name: 'shop',
  host: 'web2',
  hasContainers: true,
  volumes: ['orders'],
  isProtected: true,
};

interface Situation {
  readonly options?: object;
  readonly isSingleRunning?: boolean;
  readonly isRunning?: boolean;
  readonly error?: string;
  readonly refusal?: string;
  readonly realHost?: string;
  readonly more?: readonly object[];
}

/** web2 has the projects `shop`, `old` and `plain`, and the container `single` with the volume `db`. */
function retire({
  error = '',
  isRunning = false,
  isSingleRunning = false,
  more = [],
  options,
  realHost,
  refusal,
}: Situation = {}) {
  const seen = { changes: [] as unknown[], printed: '' };
  const old = { name: 'old', host: 'web2', hasContainers: false, volumes: [] };
  const answers: Record<string, unknown> = {
    '/v1/cluster': { node: 'B', formation: { voters: 1 } },
    '/v1/inventory': { hosts: [{ node: 'B', localVolumes: [{ name: 'cache' }] }] },
    '/v1/trash': { volumes: [{ name: 'deleted', node: 'B' }] },
    '/v1/nodes': {
      nodes: [
        { id: 'B', hostname: 'web2' },
        { id: 'C', hostname: 'web3' },
      ],
    },
    '/v1/applications': {
      applications: [
        { name: 'shop', kind: 'project', node: 'B', containers: ['shop-db'], volumes: ['orders'] },
        { name: 'plain', kind: 'project', node: 'B', containers: ['plain-web'], volumes: [] },
        { name: 'single', kind: 'container', node: 'B', containers: ['single'], volumes: ['db'] },
      ],
    },
    '/v1/volumes': {
      volumes: [
        { name: 'orders', status: { node: 'B', attachedTo: 'B' } },
        { name: 'db', status: { node: 'B', attachedTo: isSingleRunning ? 'B' : '' } },
      ],
    },
    '/v1/project-reports': { host: 'web2', projects: [old, { ...shop, realHost }, ...more] },
    '/v1/retirement': { id: isRunning ? 'op' : null },
    '/v1/operations': {
      operations: [{ id: 'op', state: error ? 'failed' : 'succeeded', error, remarks: [], progress: null }],
    },
  };
  const admin = adminClientOf(({ input, method, path }) => {
    if (path === '/v1/projects/moves') {
      if (refusal)
        return Promise.reject(
          new Failure(exitCodes.failed, refusal.replace('NAME', input['project'] as string)),
        );
      if ('isPreview' in input) return Promise.resolve({ operation: null, notes: ['a note'] });
    }
    if (method !== 'POST') return Promise.resolve(answers[path]);
    seen.changes.push(input);
    return Promise.resolve({ id: 'op' });
  });
  const context = stub<CommandContext>({
    admin,
    isRoot: true,
    services: [{ notesOnLeaving: () => Promise.resolve(['of a service']) }],
    input: stub<CommandContext['input']>({ isTerminal: false }),
    printError: (text) => void (seen.printed += text),
  });
  const leave = () => {
    seen.changes.push('left');
    return Promise.resolve({ document: {} as never, text: '' });
  };
  const given = { to: 'web3', yes: true, force: false, timeout: 1, ...options };
  return {
    seen,
    done: afterMovingAway(leave)(stub<Call<typeof given>>({ names: [], options: given }), context),
  };
}

it('follows a running retirement without a question, although its move looks like a stray copy', async () => {
  const { seen, done } = retire({ isRunning: true, realHost: 'web3', options: { yes: false } });
  await done;
  expect(seen.changes).toEqual(['left']);
});

it('shows the plan, begins the retirement, and leaves', async () => {
  const { seen, done } = retire();
  await done;
  expect(seen.changes).toEqual([{ to: 'C', projects: ['shop'] }, 'left']);
  expect(
    seen.printed
      .split('\n')
      .slice(0, 8)
      .map((line) => line.split(': ').at(-1)),
  ).toEqual(['shop', 'db', 'old', 'plain, single', 'cache', 'deleted', 'of a service', 'a note']);
});

it.each<[string, Situation, RegExp]>([
  ['without consent', { options: { yes: false } }, /add --yes/],
  ['if the retirement fails', { isRunning: true, error: 'no space' }, /no space/],
  ['with --force', { options: { force: true } }, /--force gives up/],
  ['if it names itself', { options: { to: 'web2' } }, /web2 is this host/],
  ['while a single container uses a volume', { isSingleRunning: true }, /has not left.*single/],
  ['if it has a stray copy', { realHost: 'web3' }, /stray copy.*compose -p shop down/],
  [
    'and names each blocked project',
    { refusal: 'NAME is blocked', more: [{ ...shop, name: 'wiki' }] },
    /shop is blocked\n.*wiki is blocked/,
  ],
  [
    'if a project would lose data',
    { refusal: 'a file is not copied' },
    /has not left: a file is not copied$/,
  ],
])('changes nothing %s', async (_, situation, error) => {
  const { seen, done } = retire(situation);
  await expect(done).rejects.toThrow(error);
  expect(seen.changes).toEqual([]);
});
