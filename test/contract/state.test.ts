import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createLog } from '../../src/log.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { openLocalState } from '../../src/cluster/state/local/local-state.js';
import { createMemoryState } from '../fakes/memory-state.js';
import { startEtcd } from '../support/etcd.js';
import { describeState } from './state-contract.js';

const log = createLog('silent');

describeState('memory', () => {
  const state = createMemoryState();
  return Promise.resolve({ state, second: state, end: () => state.close() });
});

describeState('a local file', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'openebs-state-'));
  const state = await openLocalState({ directory, shown: '/var/lib/openebs/local' });
  return {
    state,
    second: state,
    async end() {
      await state.close();
      rmSync(directory, { recursive: true });
    },
  };
});

describeState('etcd', async () => {
  const etcd = await startEtcd();
  const state = createEtcdState({ endpoints: [etcd.endpoint], log });
  const second = createEtcdState({ endpoints: [etcd.endpoint], log });
  return {
    state,
    second,
    async end() {
      await state.close();
      await second.close();
      await etcd[Symbol.asyncDispose]();
    },
  };
});
