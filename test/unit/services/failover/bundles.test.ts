import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { ReceivedBundles } from '../../../../src/services/failover/bundles.js';

it("the next process knows each project's files, and forgets those that are gone", async () => {
  const directory = mkdtempSync(join(tmpdir(), 'bundles-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const first = new ReceivedBundles(directory);
  await first.noteFiles('shop', { '/srv/shop/.env': 'a1', '/srv/shop/old.conf': 'b2' });
  await first.noteFiles('shop', { '/srv/shop/.env': 'c3' });
  const next = new ReceivedBundles(directory);
  expect(await next.formerFiles('shop')).toEqual({ '/srv/shop/.env': 'c3' });
  expect(await next.formerFiles('wiki')).toEqual({});
  expect(await next.keptFiles('shop')).toEqual({});
});
