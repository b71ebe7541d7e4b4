/**
 * Whether this host is cut off from a target that the standby reaches. Each host knows another port, so that
 * only one can be closed.
 */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import {
  isCutOffFromTarget,
  serveTargetTest,
} from '../../../../src/services/failover/takeover/target-test.js';
import type { Core } from '../../../../src/services/core.js';
import type { TargetRecord } from '../../../../src/cluster/state/records.js';
import type { Use } from '../../../../src/volumes/space/volume-use.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const CUT_OFF = { stalledMs: 60_000, connectsHere: false, connectsThere: true, isStandbyAway: false };
const CLOSED_PORT = 1;

async function isCutOff(situation: Partial<typeof CUT_OFF>): Promise<boolean> {
  const { connectsHere, connectsThere, isStandbyAway, stalledMs } = { ...CUT_OFF, ...situation };
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  let answer: (input: unknown) => unknown;
  // The casts: one handler loses the types of the routes.
  const link = stub<Core['link']>({
    serveRequest: (_life, _route, handler) => {
      answer = (input) => handler(ctx, { input } as never, () => undefined);
    },
    request: (_ctx, _node, _route, input) =>
      isStandbyAway ? Promise.reject(new AppError('unavailable', 'no answer')) : (answer(input) as never),
  });
  const hostThat = (connects: boolean): Core => {
    const port = connects ? (server.address() as AddressInfo).port : CLOSED_PORT;
    const target = stub<TargetRecord>({ address: '127.0.0.1', port });
    const records = { readableTarget: (id: string) => (id === 'id' ? target : null) };
    return stub({ link, records: stub(records), use: stub({ of: () => stub<Use>({ stalledMs }) }) });
  };
  serveTargetTest(ctx, hostThat(connectsThere));
  return isCutOffFromTarget(ctx, hostThat(connectsHere), 'id', 'two');
}

it('is cut off if its volume stalls, and only the standby connects', async () => {
  expect(await isCutOff({})).toBe(true);
});

it.each([{ stalledMs: 0 }, { connectsHere: true }, { connectsThere: false }, { isStandbyAway: true }])(
  'is not cut off with %j',
  async (situation) => {
    expect(await isCutOff(situation)).toBe(false);
  },
);
