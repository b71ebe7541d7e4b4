/** Imports on a host of a cluster, in which another host has a local volume with the same name. */
import { expect, it, onTestFinished } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { runOn, runOnceReleased, statusOf, tryOn } from '../../support/product.js';

async function startHost(name: string): Promise<LabHost> {
  const host = await startCrashHost({ name, bootScript: withCli() });
  onTestFinished(() => host.close());
  await runOn(host, 'db', `echo ${name} > /data/file`);
  return host;
}

it('keeps the data of both hosts, and lets no host use it too early', { timeout: 900_000 }, async () => {
  const [web1, web2] = await Promise.all([startHost('web1'), startHost('web2')]);
  await joinCluster(web2, await initCluster(web1));
  await openebsOk(web2, 'volume import db -o size=32M');
  expect(await statusOf(web2, 'db')).toMatchObject({ host: 'web2' });

  const { stderr } = await openebs(web1, 'volume import db');
  const [, advice = ''] = /run "docker openebs (.*)"/.exec(stderr) ?? [];
  arm(web1, { action: 'wait', point: 'after import: copying the files' });
  const importing = openebsOk(web1, `${advice.replace('NEW_NAME', 'other')} -o size=32M`);
  await waitFor('the import has copied', () => hasFired(web1));
  expect((await tryOn(web2, 'other', 'true')).stderr).toContain('volume other is incomplete');
  disarm(web1);
  await importing;
  expect(await runOnceReleased(web2, 'other', 'cat /data/file')).toBe('web1');
  expect(await runOn(web1, 'db', 'cat /data/file')).toBe('web1');
  expect(await runOn(web2, 'db', 'cat /data/file')).toBe('web2');
  await web1.ok('volume', 'rm', 'db');
  expect(await runOnceReleased(web1, 'db', 'cat /data/file')).toBe('web2');
});
