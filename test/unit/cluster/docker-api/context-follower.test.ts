/** With a real engine and `docker`: test/campaign/cluster-api/one-engine.test.ts */
import { execFileSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { engineEndpoint } from '../../../../src/cli/command-line/docker-globals.js';
import { createContextFollower } from '../../../../src/cluster/docker-api/context-follower.js';
import type { PathKind } from '../../../../src/docker/host-files.js';
import { readTar, type TarFile, type TarLink, writeTar } from '../../../../src/docker/tar.js';
import { attempt } from '../../../../src/lib/attempt.js';
import { createLog } from '../../../../src/log.js';
import { stub } from '../../../support/stub.js';

/** As the engine does it: with archives. */
const files = {
  kindOf: (_ctx: unknown, folder: string) =>
    Promise.resolve<PathKind>(folder.startsWith('/removed') ? 'missing' : 'directory'),
  read: (_ctx: unknown, folder: string) => readTar(execFileSync('tar', ['-cC', folder, '.'])),
  write(_ctx: unknown, folder: string, entries: readonly (TarFile | TarLink)[]) {
    execFileSync('tar', ['-xC', folder], { input: writeTar(entries) });
    return Promise.resolve();
  },
};

it('the contexts follow the hosts that join, leave and return', async () => {
  const config = mkdtempSync(join(tmpdir(), 'contexts-'));
  onTestFinished(() => {
    rmSync(config, { recursive: true });
  });
  mkdirSync(join(config, 'contexts/meta'), { recursive: true });
  const list = join(config, 'folders');
  writeFileSync(list, `/removed\n${config}\n`);
  const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
  const follow = createContextFollower(ctx, { files: stub(files), list, sockets: '/run/openebs' });
  const known = () =>
    ['one', 'two', 'openebs'].filter((context) =>
      attempt(() => engineEndpoint({ config, context }, {}))?.includes('/run/openebs/'),
    );
  for (const hosts of [['one'], ['one', 'two'], ['one'], ['one', 'two']]) {
    follow(hosts);
    await expect.poll(known).toEqual([...hosts, 'openebs']);
  }
});

it('does not write over a context whose format it does not know', async () => {
  const config = mkdtempSync(join(tmpdir(), 'contexts-'));
  onTestFinished(() => {
    rmSync(config, { recursive: true });
  });
  const file = join(config, 'contexts/meta', hash('sha256', 'one'), 'meta.json');
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, 'name: one');
  const list = join(config, 'folders');
  writeFileSync(list, config);
  const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
  const warn = vi.spyOn(ctx.log, 'warn');
  createContextFollower(ctx, { files: stub(files), list, sockets: '/run/openebs' })(['one']);
  await expect.poll(() => warn).toHaveBeenCalledOnce();
  expect(readFileSync(file, 'utf8')).toBe('name: one');
});
