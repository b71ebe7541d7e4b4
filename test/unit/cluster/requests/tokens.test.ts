import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import { Tokens } from '../../../../src/cluster/join/tokens.js';
import { parseToken } from '../../../../src/cluster/join/token-text.js';
import { createToken } from '../../../../src/cluster/requests/tokens.js';
import type { OwnCluster } from '../../../../src/cluster/own-cluster.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { stub } from '../../../support/stub.js';

it('a join token can be created even if the record of another host is damaged', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tokens-'));
  const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
  const state = createMemoryState();
  await state.transact(ctx, { if: [], then: [{ put: keys.peer('b'), value: '{' }] });
  const certificates = await ensureCertificates(directory, { addresses: [] });
  const own = stub<OwnCluster>({
    state,
    tokens: new Tokens(state),
    port: 23_790,
    certificates: () => certificates,
    membership: () => ({ schema: 1, advertise: '10.0.0.1', endpoints: [], incarnation: 0 }),
  });
  const { token } = await createToken(ctx, own, {});
  expect(parseToken(token).addresses).toEqual(['10.0.0.1:23792']);
  rmSync(directory, { recursive: true });
});
