import { expect, it, onTestFinished, vi } from 'vitest';
import { adminClientOf } from '../../../../src/cli/clients.js';
import { createOverviewReader } from '../../../../src/cli/dashboard/overview.js';
import { keepRecent } from '../../../../src/cli/dashboard/shared-calls.js';
import type { ServiceViews } from '../../../../src/cli/service-views.js';
import { note } from '../../../../src/cli/status/finding.js';
import { aliveNode } from '../../../support/messages.js';

const inventory = {
  node: 'a',
  containers: [{ name: 'shop-db', project: 'shop', volumes: ['db'] }],
  localVolumes: [],
};
const answers: Record<string, unknown> = {
  '/v1/health': { version: '1', problems: {} },
  '/v1/cluster': { node: 'a', etcd: { usable: true } },
  '/v1/nodes': { nodes: [aliveNode('a', 'web1', { self: true })] },
  '/v1/volumes': { volumes: [{ name: 'db', status: {} }] },
  '/v1/inventory': { hosts: [inventory] },
};

it('joins what the services say, and reuses their slow answers', async () => {
  const asked: string[] = [];
  const admin = adminClientOf(({ path }) => {
    asked.push(path);
    return path in answers ? Promise.resolve(answers[path]) : Promise.reject(new Error('no answer'));
  });
  const serviceOf = (title: string): ServiceViews => ({
    async readStatus({ readSlow }) {
      await readSlow('/v1/services');
      return { findings: [note(title, 'works')] };
    },
    dashboard: {
      layout: { times: [{ title, isColumn: true, isFact: false }] },
      readOverview: () =>
        Promise.resolve({
          notesOn: ({ name }) => ({
            times: { [title]: { time: 'noon' } },
            problems: [`${title} of ${name}`],
          }),
          projectColumn: { title, empty: '', hint: '' },
          projectTexts: [{ host: 'web1', kind: 'container', name: 'single', text: 'yes' }],
        }),
    },
  });
  const read = createOverviewReader(admin, [serviceOf('One'), serviceOf('Two')]);
  await read();
  expect(await read()).toMatchObject({
    findings: [{ object: 'One' }, { object: 'Two' }],
    layout: { times: [{ title: 'One' }, { title: 'Two' }] },
    volumes: [
      {
        times: { One: { time: 'noon' }, Two: { time: 'noon' } },
        problems: ['One of db', 'Two of db'],
        fallback: null,
      },
    ],
    projects: [
      { name: 'shop', volumes: ['db'] },
      { name: 'single', texts: { One: 'yes', Two: 'yes' } },
    ],
  });
  expect(asked.filter((path) => path === '/v1/services')).toHaveLength(1);
});

it('a slow source is asked once at a time, and delays the overview only when its last answer is too old', async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const slow = Promise.withResolvers<string>();
  const read = vi.fn<() => Promise<string>>().mockResolvedValueOnce('ok').mockReturnValue(slow.promise);
  const recent = keepRecent(read, 1000);
  expect(await recent()).toBe('ok');
  vi.advanceTimersByTime(2000);
  expect(await recent()).toBe('ok');
  expect(await recent()).toBe('ok');
  vi.advanceTimersByTime(3000);
  const late = recent();
  slow.resolve('unreachable');
  expect(await late).toBe('unreachable');
  expect(read).toHaveBeenCalledTimes(2);
});
