/** Rotates the certificate authority of three hosts while a container and a client of etcd write. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { AuthorityView } from '../../../src/cluster/requests/authority.js';
import { openebs, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import {
  admin,
  closeAll,
  clusterOf,
  GRACE,
  initCluster,
  joinCluster,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { startNumberedWrites } from '../../support/numbered.js';
import { createVolume, startProductHost, startWriter, verifyWritten } from '../../support/product.js';

const certificates = '/var/lib/openebs/certificates';
const former = '/run/former-certificates';
const hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  for (const name of ['ca-a', 'ca-b', 'ca-c'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, GRACE));
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
  const token = await initCluster(a);
  for (const host of [b, c]) await joinCluster(host, token);
  await waitForVoters(a, 3);
}, 600_000);

afterAll(() => closeAll(hosts));

const authorityOf = (host: LabHost) => admin<AuthorityView>(host, 'GET', '/v1/cluster/ca');
const authorities = async () =>
  (await Promise.all(hosts.map(authorityOf))).map(({ fingerprint }) => fingerprint);

/** Calls etcd on a host with the client certificate in a directory. */
const askEtcd = (host: LabHost, directory: string) =>
  host.shell(
    `curl -sS --fail --cacert ${certificates}/ca.crt --cert ${directory}/client.crt --key ${directory}/client.key ` +
      `https://127.0.0.1:23790/v3/kv/range -d '{"key":"eA=="}'`,
  );

test('case 24: the certificate authority is rotated while clients write, even if the plugin of one host is killed meanwhile', async () => {
  await createVolume(a, 'db', { size: '200M' });
  const writer = await startWriter(b, 'writer', 'db');
  const [before] = await authorities();
  await a.shellOk(`cp -r ${certificates} ${former}`);
  const writes = startNumberedWrites(
    a,
    hosts.map(({ address }) => address),
  );
  await writes.waitForWrites();

  const { id } = await clusterOf(a);
  const began = performance.now();
  const rotating = openebs(a, `cluster ca --rotate --confirm ${String(id)}`);
  await waitFor('the rotation is in progress', async () => (await authorityOf(b)).rotation !== null, {
    ignoreErrors: true,
  });
  await c.killPlugin();
  await writer.waitForPasses();
  const { code, stdout, stderr } = await rotating;
  expect(code, `${stdout}\n${stderr}`).toBe(0);
  const seconds = Math.round((performance.now() - began) / 1000);
  expect(stderr).toContain('step 1 of 3');

  const [now, ...others] = await authorities();
  expect(others).toEqual([now, now]);
  expect(now).not.toBe(before);
  expect(stdout).toContain(now);
  await waitForVoters(a, 3);
  await writes.waitForWrites();
  const { count, slowestMs } = await writes.finish();
  for (const host of hosts) expect((await askEtcd(host, certificates)).code).toBe(0);
  // etcd closes the connection, sometimes before curl has read the reason.
  expect((await askEtcd(a, former)).stderr).toMatch(/certificate|unknown ca|reset by peer/i);
  await writer.finish();
  await verifyWritten(b, 'db');
  console.log(
    `rotated within ${String(seconds)} s; ${String(count)} writes, the slowest ${String(slowestMs)} ms`,
  );
}, 600_000);
