/** The request with which a command waits for its operation. */
import { once } from 'node:events';
import { expect, it } from 'vitest';
import { operationRoutes } from '../../../src/admin/routes/operations.js';
import { newOperationRecord } from '../../../src/cluster/state/operation-record.js';
import type { OperationRecord } from '../../../src/cluster/state/records.js';
import type { Operations } from '../../../src/operations/operations.js';
import type { VolumeRecords } from '../../../src/volumes/records/volume-records.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

const request = { kind: 'polish', subject: 'db', node: 'one', volumes: [], parameters: {} };
const copying: OperationRecord = { ...newOperationRecord(request), step: 'copying' };

/** Sends the request while the operation changes like this. Also returns which change ended the wait. */
async function waitDuring(changes: readonly OperationRecord[]) {
  let now = copying;
  const endsWait: boolean[] = [];
  const operations = stub<Operations>({
    find: () => Promise.resolve(now),
    async awaitEnd({ signal }, _id, onChange) {
      for (now of [copying, ...changes]) {
        if (now.state !== 'running') return now;
        onChange?.(now);
        endsWait.push(signal.aborted);
      }
      if (!signal.aborted) await once(signal, 'abort');
      throw signal.reason;
    },
  });
  const [list] = operationRoutes(ctx, operations, stub<VolumeRecords>({ nodeName: (node) => node }));
  const answer = await list!.handle({ id: copying.id, wait: 'end' });
  return { answer, endsWait };
}

const halfCopied = { ...copying, progress: { doneBytes: 1, totalBytes: 2 } };

it('answers at the next step, and not for mere progress', async () => {
  expect(await waitDuring([halfCopied, { ...copying, step: 'starting' }])).toMatchObject({
    answer: { operations: [{ state: 'running', step: 'starting' }] },
    endsWait: [false, false, true],
  });
});

it('answers with the result of an operation that ends', async () => {
  const { answer } = await waitDuring([{ ...copying, state: 'failed', error: 'the disk is full' }]);
  expect(answer).toMatchObject({ operations: [{ state: 'failed', error: 'the disk is full' }] });
});

it('answers with the progress of a step that goes on', async () => {
  const { answer } = await waitDuring([halfCopied]);
  expect(answer).toMatchObject({ operations: [{ step: 'copying', progress: halfCopied.progress }] });
});
