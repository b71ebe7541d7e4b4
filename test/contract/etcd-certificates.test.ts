/** Renews the certificates of three running etcd members and of a client, as the plugin does. */
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installAuthority, saveRotationStep } from '../../src/cluster/certificates/authority.js';
import { type Certificates, ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { createLog } from '../../src/log.js';
import { createEtcdState, type EtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { rotationSteps } from '../../src/cluster/state/cluster-records.js';
import { filesIn, startMembers, type TestEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';
import { context, createMirror, until } from './state-contract.js';

const log = createLog('silent');
const ctx = context();
const LEASE_MS = 6000;
const YEAR_MS = 365 * 24 * 60 * 60 * 1000;
const directories: string[] = [];
let made: Certificates[];
let etcds: TestEtcd[];
let state: EtcdState;

beforeAll(async () => {
  const root = await mkdtemp(join(tmpdir(), 'openebs-renew-'));
  directories.push(...['0', '1', '2'].map((name) => join(root, name)));
  const first = await ensureCertificates(directories[0]!, { addresses: [] });
  const shared = { authority: first.ca.toString(), authorityKey: first.caKey.toString() };
  for (const directory of directories.slice(1)) await installAuthority(directory, shared);
  made = await renewAll(new Date());
  etcds = await startMembers(3, {
    tlsOf: (index) => ({
      client: filesIn(directories[index]!, 'server'),
      peer: filesIn(directories[index]!, 'peer'),
    }),
  });
  state = createEtcdState({ endpoints: etcds.map(({ endpoint }) => endpoint), tls: tlsOf(made[0]!), log });
}, 60_000);

afterAll(async () => {
  await state.close();
  for (const etcd of etcds) await etcd[Symbol.asyncDispose]();
  await rm(join(directories[0]!, '..'), { recursive: true, force: true });
});

function renewAll(now: Date): Promise<Certificates[]> {
  return Promise.all(directories.map((directory) => ensureCertificates(directory, { addresses: [], now })));
}

function tlsOf({ ca, client }: Certificates) {
  return { ca, certificate: client.certificate, key: client.key, serverName: 'localhost' };
}

/** The serial number of the certificate that a new connection gets from the member. */
function serialAt({ port }: TestEtcd): Promise<string> {
  const { ca, client } = made[0]!;
  return new Promise((resolve, reject) => {
    const socket = connect({ host: '127.0.0.1', port, ca, cert: client.certificate, key: client.key });
    socket.on('secureConnect', () => {
      resolve(socket.getPeerCertificate().serialNumber);
      socket.destroy();
    });
    socket.on('error', reject);
  });
}

const serialIn = (file: string) => new X509Certificate(readFileSync(file)).serialNumber;
const serialsOnDisk = () => directories.map((directory) => serialIn(join(directory, 'server.crt')));
const serialsShown = () => Promise.all(etcds.map(serialAt));

/** Writes numbers one after the other until `end` is called, which also checks that no write has failed. */
function startWrites(kind: string) {
  const writing = { going: true };
  const failures: string[] = [];
  let count = 0;
  const ended = (async () => {
    while (writing.going) {
      const put = { put: `/openebs/${kind}/${String(count)}`, value: String(count) };
      await state
        .transact(ctx, { if: [{ key: put.put, absent: true }], then: [put] })
        .then(() => (count += 1))
        .catch((reason: unknown) => failures.push(String(reason)));
      await delay(5);
    }
  })();
  return {
    count: () => count,
    async end() {
      writing.going = false;
      await ended;
      expect(failures).toEqual([]);
      return count;
    },
  };
}

async function restartOneByOne(): Promise<void> {
  for (const etcd of etcds) await restart(etcd);
}

/**
 * Like the plugin, makes another member the leader first. Otherwise up to three elections follow each other,
 * which can take longer than a call or a lease lasts, with any certificates.
 */
async function restart(etcd: TestEtcd): Promise<void> {
  const { id, leader } = await state.members.status(ctx, etcd.endpoint);
  if (id === leader) {
    const other = await state.members.status(ctx, etcds.find((one) => one !== etcd)!.endpoint);
    await state.members.moveLeader(ctx, etcd.endpoint, other.id);
  }
  await etcd.stop();
  await etcd.start();
  await waitFor('the member follows a leader', async () => {
    const status = await state.members.status(ctx, etcd.endpoint).catch(() => null);
    return status?.leader != null;
  });
}

describe('certificates of a running etcd', () => {
  it('are renewed without a lost call, lease or event, and new connections use the new ones', async () => {
    const mirror = createMirror();
    state.watch('/openebs/numbers/', mirror.listener);
    // The lease lasts twice as long as an election may take.
    const lease = await state.lease(ctx, LEASE_MS);
    const leased = delay(LEASE_MS + 1000);
    const writes = startWrites('numbers');
    await until(() => writes.count() > 20);
    const before = await serialsShown();
    expect(before).toEqual(serialsOnDisk());

    // Certificates are renewed after two thirds of their lifetime.
    made = await renewAll(new Date(Date.now() + 7 * YEAR_MS));
    expect(made.map(({ renewed }) => renewed)).toEqual(
      directories.map(() => ['server', 'peer', 'client', 'host']),
    );
    state.renew(tlsOf(made[0]!));
    const shown = await serialsShown();
    expect(shown).toEqual(serialsOnDisk());
    expect(shown.filter((serial) => before.includes(serial))).toEqual([]);

    // On new connections, members and clients accept each other's new certificates.
    await restartOneByOne();
    const later = writes.count();
    await until(() => writes.count() > later + 20);
    const count = await writes.end();
    await until(() => mirror.known.size === count);
    await leased;
    expect(lease.lost.aborted).toBe(false);
  });

  it('are renewed if their keys are lost', async () => {
    const writes = startWrites('again');
    for (const directory of directories)
      for (const name of ['server', 'peer', 'client']) await rm(join(directory, `${name}.key`));
    made = await renewAll(new Date());
    state.renew(tlsOf(made[0]!));
    await waitFor('new connections get the new certificates', async () => {
      const shown = await serialsShown().catch(() => []);
      return shown.join() === serialsOnDisk().join();
    });
    await restartOneByOne();
    await writes.end();
  });

  it('are replaced by those of a new authority without a lost call, and the old ones are then refused', async () => {
    const mirror = createMirror();
    state.watch('/openebs/exchange/', mirror.listener);
    const writes = startWrites('exchange');
    const { client: formerClient } = made[0]!;
    const next = await ensureCertificates(join(directories[0]!, '../next'), { addresses: [] });
    const rotation = { id: 'x', authority: next.authority.toString(), privateKey: next.caKey.toString() };
    for (const step of rotationSteps)
      for (const [index, directory] of directories.entries()) {
        await saveRotationStep(directory, { ...rotation, step });
        made[index] = await ensureCertificates(directory, { addresses: [] });
        if (index === 0) state.renew(tlsOf(made[0]!));
        // A member reads the trusted authorities when it starts, and its own certificate for each connection.
        if (step !== 'issue') await restart(etcds[index]!);
      }
    expect(made.map(({ ca }) => ca)).toEqual(directories.map(() => next.ca));
    expect(await serialsShown()).toEqual(serialsOnDisk());
    const later = writes.count();
    await until(() => writes.count() > later + 20);
    const count = await writes.end();
    await until(() => mirror.known.size === count);

    const tls = { ...tlsOf(made[0]!), certificate: formerClient.certificate, key: formerClient.key };
    const former = createEtcdState({ endpoints: [etcds[0]!.endpoint], tls, log, callTimeoutMs: 2000 });
    await expect(former.get(ctx, '/openebs/exchange/0')).rejects.toMatchObject({ code: 'unavailable' });
    await former.close();
  });
});
