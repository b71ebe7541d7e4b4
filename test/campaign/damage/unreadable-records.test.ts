/** Records that the plugin cannot read: `status` names them, and its remedies work. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { askEtcd, clusterOf } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startIdle, startProductHost } from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'damaged', bootScript: withCli() });
  await host.shellOk('mkdir /var/lib/backups');
  await openebsOk(host, 'backup repo add near /var/lib/backups');
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
});

afterAll(() => host.close());

const put = (key: string, value: string) => askEtcd(host, 'kv/put', { key: btoa(key), value: btoa(value) });

async function findingAbout(object: string) {
  const isIt = (finding: { object: string }) => finding.object === object;
  const { findings, healthy } = await untilStatus(host, `status names ${object}`, (now) =>
    now.findings.some(isIt),
  );
  expect(healthy).toBe(false);
  return findings.find(isIt)!;
}

const untilGone = (object: string) =>
  untilStatus(host, `${object} is repaired`, ({ findings }) =>
    findings.every((one) => one.object !== object),
  );

test('the damaged record of a running backup blocks its volume only until it is canceled', async () => {
  const hook = 'docker-volume-backup.archive-pre=touch /data/begun; sleep 600';
  await startIdle(host, 'app', 'db', '--label', hook);
  host.spawn('docker', ['--config', '/run/docker-config', 'openebs', 'backup', 'create', 'db']);
  await waitFor('the backup waits for its hook', async () =>
    (await runOn(host, 'db', 'ls /data')).includes('begun'),
  );
  const id = (await openebsOk(host, 'operation ls --quiet --filter state=running')).trim();
  await put(`/openebs/operations/unfinished/${id}`, '{"schema":1,"id":');

  const { todo, what } = await findingAbout(`operation ${id}`);
  expect(what).toBe('its record is damaged, and it has reserved db');
  expect((await openebs(host, 'volume resize db 20G')).stderr).toContain(`operation cancel ${id}`);
  await openebsOk(host, todo.replace('docker openebs ', ''));
  await untilGone(`operation ${id}`);
  await openebsOk(host, 'snapshot create db');
  expect(await openebsOk(host, 'operation ls')).toMatch(new RegExp(`${id} +backup +db .* canceled`));
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('a state backup repairs any other record', async () => {
  await openebsOk(host, 'cluster state-backup');
  const [file = ''] = (await openebsOk(host, 'cluster state-backup ls --quiet')).split('\n');
  const object = 'record /openebs/repositories/near';
  await put('/openebs/repositories/near', '{"schema":1}');

  const { todo } = await findingAbout(object);
  const advice = await openebsOk(host, todo.replace(/.*docker openebs /, ''));
  expect(advice).toContain('restore a state backup');
  await openebsOk(
    host,
    `cluster state-backup restore ${file} --confirm ${String((await clusterOf(host)).id)}`,
  );
  await untilGone(object);
  expect(await openebsOk(host, 'backup repo ls')).toContain('/var/lib/backups');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});
