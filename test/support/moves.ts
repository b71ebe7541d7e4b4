/** Moves volumes on lab hosts that do not have the command. */
import { join } from 'node:path';
import { expect } from 'vitest';
import type { AnswerOf, InputOf } from '../../src/admin/contract.js';
import type { OperationsMessage } from '../../src/admin/messages.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { askAdmin, exchange } from './product.js';

/** Moves a volume through the admin socket, and waits until that has succeeded. */
export async function moveVolume(host: LabHost, request: InputOf<'POST', '/v1/moves'>): Promise<void> {
  const socket = join(host.run, 'openebs/admin.sock');
  const [status, text] = await exchange(socket, 'POST', '/v1/moves', JSON.stringify(request));
  expect(status, text).toBe(200);
  const { id } = JSON.parse(text) as AnswerOf<'POST', '/v1/moves'>;
  const ended = async () => {
    const { operations } = JSON.parse(await askAdmin(host, '/v1/operations')) as OperationsMessage;
    return operations.find((one) => one.id === id && one.state !== 'running');
  };
  expect(await waitFor('the move has ended', ended, { timeoutMs: LONG_WAIT_MS })).toMatchObject({
    error: '',
  });
}
