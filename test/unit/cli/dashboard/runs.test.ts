import { expect, it, onTestFinished, vi } from 'vitest';
import { printLines } from '../../../../src/cli/command.js';
import { requireConsent } from '../../../../src/cli/consent.js';
import type { RunState } from '../../../../src/cli/dashboard/messages.js';
import { createRunApi } from '../../../../src/cli/dashboard/runs.js';
import { stub } from '../../../support/stub.js';

async function begin() {
  const changes: string[] = [];
  const api = createRunApi(stub({}), {
    async wipe({ project = '' }, context) {
      printLines(context, [`deletes ${project}`]);
      await requireConsent(context, { yes: false }, { question: 'Wipe?', outcome: 'nothing was wiped' });
      changes.push(project);
      return { document: null, text: 'done\n', notes: ['a note'] };
    },
  });
  const { id } = (await api['POST /api/runs']!({ command: 'wipe', project: 'shop', yes: 'true' })) as {
    id: string;
  };
  return {
    api,
    changes,
    state: () => api['GET /api/run']!({ id }) as Promise<RunState>,
    answer: (yes: string) => api['POST /api/answer']!({ id, yes }),
  };
}

it('shows the plan and the question of a command, and changes nothing before the answer', async () => {
  const { answer, changes, state } = await begin();
  expect(await state()).toEqual({ text: 'deletes shop\n', question: 'Wipe?', result: null });
  expect(changes).toEqual([]);
  await answer('true');
  await expect
    .poll(state)
    .toMatchObject({ question: null, result: { isSuccess: true, text: 'done\na note' } });
  expect(changes).toEqual(['shop']);
});

it('takes no answer to an old plan', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { answer, changes, state } = await begin();
  await vi.advanceTimersByTimeAsync(6 * 60_000);
  await expect(answer('true')).rejects.toThrow('begin again');
  expect(await state()).toMatchObject({ result: { isSuccess: false, text: 'nothing was wiped' } });
  expect(changes).toEqual([]);
});

it.each(['uninstall', 'constructor', ''])('runs no command "%s"', async (command) => {
  await expect((await begin()).api['POST /api/runs']!({ command })).rejects.toThrow('has no command');
});
