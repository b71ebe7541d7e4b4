/** A host keeps its volumes through a join, a leave, older records, and the loss of all records. */
import { afterAll, beforeAll, expect } from 'vitest';
import { addRepository, makeDirectoryPlace } from '../../support/backup-servers.js';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, GRACE, initCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  runOn,
  runOnceReleased,
  startProductHost,
  startWriter,
  statusOf,
  untilUsable,
  verifyWritten,
  type Writer,
} from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

const POOLS = '/var/lib/openebs/pools';
const step = createSequence();
const hosts: LabHost[] = [];
let first: LabHost;
let second: LabHost;
let token: string;
/** Writes to `db` on the second host through all changes of its cluster. */
let writer: Writer;

const volumesOf = async (host: LabHost) =>
  (await openebsOk(host, 'volume ls -q')).split(/\s+/).filter(Boolean);
const join = () => openebs(second, 'cluster join -', `${token}\n`);

async function createWithNote(host: LabHost, name: string): Promise<string> {
  await createVolume(host, name, { size: '100M' });
  await runOn(host, name, `echo ${name} >/data/note; sync /data/note`);
  const { id } = await statusOf(host, name);
  await waitFor('it has its description', () => host.shellOk(`ls ${POOLS}/*/volume-${id}.json`), {
    ignoreErrors: true,
  });
  return id;
}

beforeAll(async () => {
  for (const name of ['first', 'second'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, GRACE));
  [first, second] = hosts as [LabHost, LabHost];
});
afterAll(() => closeAll(hosts));

step('a conflict of names refuses the join, and its remedy works', async () => {
  token = await initCluster(first);
  for (const host of hosts) await createWithNote(host, 'both');
  await addRepository(second, 'nas', await makeDirectoryPlace(second));
  await second.ok('volume', 'create', '-d', 'openebs', '-o', 'size=100M', '--label', 'kept=yes', 'db');
  writer = await startWriter(second, 'writer', 'db');
  expect((await join()).stderr).toMatch(/nothing was changed.*another volume both/);
  expect(await openebsOk(first, 'host ls')).not.toContain('second');
  await second.shellOk('docker volume create -d openebs -o from=both mine; docker volume rm both');
});

step('a host joins while its container writes', async () => {
  expect(await join()).toMatchObject({ code: 0 });
  await writer.waitForPasses();
  expect(await volumesOf(first)).toEqual(['both', 'db', 'mine']);
  expect(await openebsOk(first, 'backup repo ls')).toContain('nas');
  expect(await second.ok('volume', 'inspect', '--format', '{{.Labels.kept}}', 'db')).toBe('yes');
  expect(await runOnceReleased(first, 'mine', 'cat /data/note')).toBe('both');
});

step('it leaves with its volumes, unless another host uses one', async () => {
  await first.ok('run', '-d', '--name', 'far', '-v', 'mine:/data', 'lab');
  expect((await openebs(second, 'cluster leave --keep-volumes --yes')).stderr).toContain(
    'other hosts use mine',
  );
  await first.ok('rm', '-f', 'far');
  await waitFor(
    'it is released',
    async () => (await openebs(second, 'cluster leave --keep-volumes --dry-run')).code === 0,
  );
  expect((await openebs(second, 'cluster leave --keep-volumes')).stderr).toMatch(
    /keeps 2 volumes[^]*add --yes/,
  );
  await openebsOk(second, 'cluster leave --keep-volumes --yes');
  await writer.waitForPasses();
  expect([await volumesOf(first), await volumesOf(second)]).toEqual([['both'], ['db', 'mine']]);
  expect(await runOn(second, 'mine', 'cat /data/note')).toBe('both');
  expect(await openebsOk(second, 'backup repo ls')).toContain('nas');
});

step('it leaves by force while the other is down, and joins again', async () => {
  expect(await join()).toMatchObject({ code: 0 });
  await first.powerOff();
  expect((await openebs(second, 'cluster leave --force')).stderr).toMatch(/forgets 1 volume[^]*add --yes/);
  await openebsOk(second, 'cluster leave --force --yes');
  await openebsOk(second, 'snapshot create db alone');
  await first.powerOn();
  await untilUsable(first);
  expect(await join()).toMatchObject({ code: 0 });
  await writer.finish();
  await runOnceReleased(first, 'db', 'true');
  await verifyWritten(first, 'db');
  expect(await openebsOk(first, 'snapshot ls db')).toContain('alone');
});

step('volumes that are newer than a state backup come back, with their writers', async () => {
  await openebsOk(first, 'cluster state-backup');
  const file = await first.shellOk('ls /var/lib/openebs/state-backups/*.openebs-state.gz | tail -n 1');
  for (const name of ['near', 'far']) await createWithNote(second, name);
  const writers = [await startWriter(second, 'near', 'near'), await startWriter(first, 'far', 'far')];
  for (const one of writers) await one.waitForPasses(1);
  await openebsOk(first, `cluster state-backup restore ${file} --yes`);
  await waitFor('they are adopted', async () => (await volumesOf(first)).length === 5, {
    ignoreErrors: true,
  });
  for (const one of writers) await one.waitForPasses();
  expect(await statusOf(first, 'far')).toMatchObject({ attachedHost: 'first' });
  for (const one of writers) await one.finish();
  await first.ok('rm', 'far');
  await second.ok('rm', 'near', 'writer');
});

step('a disk of another host is adopted only after that host is removed', async () => {
  await untilStatus(first, 'nothing is attached', ({ healthy }) => healthy);
  await second.shellOk('sync -f /var/lib/openebs');
  await first.shellOk(`cp -a --sparse=always ${second.lib}/openebs/pools/default /var/lib/disk`);
  await second.powerOff();
  await first.shellOk(`mv /var/lib/disk ${POOLS}/moved`);
  await untilStatus(first, 'it names the remedy', ({ findings }) =>
    findings.some(({ todo }) => todo.includes('then adopts')),
  );
  expect(await statusOf(first, 'mine')).toMatchObject({ host: 'second' });
  await openebsOk(first, 'host rm --force second');
  await waitFor('it is adopted', async () => (await statusOf(first, 'near')).pool === 'moved');
  expect(await runOn(first, 'near', 'cat /data/note')).toBe('near');
  await verifyWritten(first, 'db');
});

step('a host that has lost all but its pools has its volumes at once', async () => {
  await first.ok('volume', 'rm', 'far');
  await disablePlugin(first);
  await first.shellOk(`docker rm -f $(docker ps -aq) >/dev/null
    find /var/lib/openebs -mindepth 1 -maxdepth 1 ! -name pools -exec rm -rf {} +`);
  await first.ok('plugin', 'enable', 'openebs');
  await untilUsable(first);
  await first.ok('volume', 'create', '-d', 'openebs', 'both');
  expect(await runOn(first, 'both', 'cat /data/note')).toBe('both');
  expect(await volumesOf(first)).toEqual(['both', 'db', 'mine', 'near']);
});
