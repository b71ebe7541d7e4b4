/** The commands for Ceph pools on a real Ceph, from one host to a cluster. The cases build on each other. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { installCephClient } from '../../support/ceph-client.js';
import { type CephLogin, type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { type ClusterStatus, openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { type Result, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  createVolume,
  inside,
  recordsOf,
  runOn,
  runOnceReleased,
  startIdle,
  startProductHost,
  statusOf,
  untilUsable,
} from '../../support/product.js';

const LEAST = { mon: 'profile rbd', osd: `profile rbd pool=${RBD_POOL}` };

let ceph: LabCeph;
let one: LabHost;
let two: LabHost;

beforeAll(async () => {
  ceph = await startCeph();
  one = await startProductHost({ name: 'one', bootScript: withCli() });
  two = await startProductHost({ name: 'two', bootScript: withCli() });
});

afterEach(async () => {
  ceph.resumeOsd();
  await Promise.all([ceph.mend(one), ceph.mend(two)]);
});

afterAll(async () => {
  await closeAll([one, two]);
  await ceph.close();
});

function put(host: LabHost, file: string, text: string): string {
  mkdirSync(dirname(join(host.run, file)), { recursive: true });
  writeFileSync(join(host.run, file), text);
  return `/run/${file}`;
}

const keyringOf = ({ user, secret }: CephLogin) => `[client.${user}]\n\tkey = ${secret}\n`;

interface PoolRequest {
  readonly name?: string;
  readonly login?: CephLogin;
  readonly conf?: string;
  readonly words?: string;
}

function create(host: LabHost, request: PoolRequest = {}): Promise<Result> {
  const { name = 'ceph', login = ceph.login, words = `--rbd-pool ${RBD_POOL}` } = request;
  const conf = put(host, 'ceph.conf', request.conf ?? `[global]\nmon host = ${ceph.address}\n`);
  const keyring = put(host, 'keyring', keyringOf(login));
  return openebs(host, `pool create ${name} --ceph-conf ${conf} --keyring ${keyring} ${words}`);
}

/**
 * Runs the command without options for files. Lab hosts share /etc and /var with this machine, so it gets its
 * own view of one.
 */
function createWith(host: LabHost, top: string, files: Record<string, string>): Promise<Result> {
  for (const [file, text] of Object.entries(files)) put(host, `own/${top}/${file}`, text);
  const mount = `mount -t tmpfs own /mnt; cp -r /run/own/${top}/. /mnt; mount -t overlay -o lowerdir=/mnt:/${top} own /${top}`;
  const command = `DOCKER_CONFIG=/run/docker-config docker openebs pool create ceph --rbd-pool ${RBD_POOL}`;
  return host.shell(`unshare --mount sh -ec '${mount}; ${command}'`, { timeoutMs: 180_000 });
}

function expectRefusal(result: Result, text: string | RegExp): void {
  expect.soft(result.stderr).toMatch(text);
  expect.soft(result.code).not.toBe(0);
}

function expectSuccess(result: Result): string {
  expect(result).toMatchObject({ code: 0 });
  return result.stderr;
}

const poolNames = async (host: LabHost) =>
  (await recordsOf(host, '/openebs/ceph-pools/')).map(({ key }) => key.split('/').at(-1));
const containers = (host: LabHost) => host.ok('ps', '--format', '{{.Names}}');
const aboutCeph = ({ findings }: ClusterStatus) =>
  findings.flatMap(({ object, what }) => (object === 'Ceph pool ceph' ? [what] : [])).join('\n');
const untilCeph = (host: LabHost, pattern: RegExp) =>
  untilStatus(host, `the status of Ceph is ${String(pattern)}`, (status) => pattern.test(aboutCeph(status)));
const untilOk = (host: LabHost) => untilCeph(host, /^$/);

it('a host without a Ceph pool runs nothing for it, and one without the client says how to get it', async () => {
  expectRefusal(await create(one), /has no Ceph client.*install/);
  await installCephClient(one);
  await openebsOk(one, 'status');
  await openebsOk(one, 'pool ls');
  expect(await containers(one)).not.toContain('ceph');
});

it('refuses wrong files, keys and pools with the remedy, and changes nothing', async () => {
  expectRefusal(await openebs(one, `pool create ceph --rbd-pool ${RBD_POOL}`), /no ceph.conf.*--ceph-conf/);
  expectRefusal(await create(one, { words: '' }), 'needs --rbd-pool');
  expectRefusal(await create(one, { name: 'default' }), 'choose another name');
  expectRefusal(await create(one, { words: '--rbd-pool absent' }), /no pool absent; its pools: .*docker/);
  expectRefusal(await create(one, { words: '--rbd-pool docker --namespace absent' }), 'rbd namespace create');
  expectRefusal(await create(one, { words: '--rbd-pool=--help' }), 'use letters');
  expectRefusal(await create(one, { conf: '[global]\nmon_host = 10.99.0.200\n' }), 'does not answer');
  const otherCeph = `[global]\nfsid = ${crypto.randomUUID()}\nmon_host = ${ceph.monitors}\n`;
  expectRefusal(await create(one, { conf: otherCeph }), `belong to the Ceph ${ceph.fsid}`);
  const { secret } = await ceph.addUser('other', LEAST);
  expectRefusal(await create(one, { login: { user: 'openebs', secret } }), 'refuses user client.openebs');
  expectRefusal(await create(one, { login: { user: 'nobody', secret } }), 'refuses user client.nobody');
  expectRefusal(await create(one, { login: { user: 'openebs', secret: 'A'.repeat(40) } }), 'keyring');
  expect(await poolNames(one)).toEqual([]);
});

it('names each right that a key lacks, and leaves nothing in Ceph', async () => {
  const lacks = [
    [{ ...LEAST, mon: 'allow r' }, 'may not blocklist'],
    [{ ...LEAST, osd: `profile rbd-read-only pool=${RBD_POOL}` }, 'may not write'],
    [{ ...LEAST, osd: 'profile rbd pool=elsewhere' }, 'may not list images'],
    [{ ...LEAST, osd: `allow rw pool=${RBD_POOL}` }, 'may not'],
    [{ ...LEAST, osd: `allow rwx pool=${RBD_POOL} object_prefix rbd_` }, 'may not'],
    [{ osd: LEAST.osd }, 'refuses user'],
  ] as const;
  for (const [index, [rights, text]] of lacks.entries()) {
    const result = await create(one, { login: await ceph.addUser(`weak${String(index)}`, rights) });
    expectRefusal(result, new RegExp(`${text}.*mon 'profile rbd' osd 'profile rbd pool=docker'`));
  }
  expect(await poolNames(one)).toEqual([]);
  expect(await ceph.rbd('ls')).toBe('');
});

it('finds the files of Proxmox and of MicroCeph, and does not keep the key of the administrator', async () => {
  const secret = await ceph.ceph('auth', 'get-key', 'client.admin');
  const admin = keyringOf({ user: 'admin', secret });
  const proxmox = await createWith(one, 'etc', {
    'pve/ceph.conf': `[global]\n\tfsid = ${ceph.fsid}\n\tmon_host = ${ceph.address}\n\n[client]\n\tkeyring = /etc/pve/priv/$cluster.$name.keyring\n`,
    'pve/priv/ceph.client.admin.keyring': admin,
  });
  expect(expectSuccess(proxmox)).toMatch(/Using \/etc\/pve\/ceph.conf[^]*limited user client.openebs-ceph-/);
  await createVolume(one, 'limited', { pool: 'ceph' });
  await runOn(one, 'limited', 'echo order >/data/file');
  const search = await one.shell('grep -rlF -D skip -f - /var/lib/openebs', { input: secret });
  expect(search).toMatchObject({ code: 1, stdout: '' });
  expect(one.log()).not.toContain(secret);
  await openebsOk(one, 'volume rm --now limited');
  const microCeph = await createWith(one, 'var', {
    'snap/microceph/current/conf/ceph.conf': `# Generated by MicroCeph, DO NOT EDIT.\n[global]\nfsid = ${ceph.fsid}\nmon host = ${ceph.address}\n`,
    'snap/microceph/current/conf/ceph.keyring': admin,
  });
  expect(expectSuccess(microCeph)).toContain('microceph/current/conf/ceph.keyring');
  const conf = put(one, 'minimal.conf', await ceph.ceph('config', 'generate-minimal-conf'));
  const rights = Object.entries(LEAST).flat();
  const keyring = put(one, 'least', await ceph.ceph('auth', 'get-or-create', 'client.openebs', ...rights));
  const words = `pool create ceph --ceph-conf ${conf} --keyring ${keyring} --rbd-pool ${RBD_POOL}`;
  expect(await openebsOk(one, words)).toBe('ceph\n');
  expect(await ceph.rbd('ls')).toBe('');
  expect(await openebsOk(one, 'pool ls')).toMatch(/^ceph +\(all\) +ceph +\d.* instant$/m);
});

it('a host that joins gets the pool, and mounts its volumes once it has the client', async () => {
  await createVolume(one, 'shop', { pool: 'ceph' });
  await runOn(one, 'shop', 'echo order >/data/file');
  await joinCluster(two, await initCluster(one));
  await untilCeph(one, /^is unusable on two: this host has no Ceph client/);
  await installCephClient(two);
  await untilOk(one);
  expect(await runOnceReleased(two, 'shop', 'cat /data/file')).toBe('order');
  expect(await openebsOk(two, 'volume ls')).toMatch(/^shop +ready .* pool ceph/m);
  expect(await openebsOk(two, 'status')).toMatch(/^\(all\) +ceph +\d+ % .* 1 +1/m);
});

it('a name means one pool, and a namespace keeps its images apart', async () => {
  await ceph.rbd('namespace', 'create', `${RBD_POOL}/team`);
  const login = await ceph.addUser('team', { ...LEAST, osd: `${LEAST.osd} namespace=team` });
  const words = `--rbd-pool ${RBD_POOL} --namespace team`;
  expectRefusal(await create(two, { name: 'again' }), 'is already pool ceph');
  expectRefusal(await create(two, { login, words }), 'pool ceph exists');
  expectRefusal(await openebs(two, 'pool create ceph --size 1G'), 'is in Ceph');
  expectRefusal(await openebs(two, 'pool resize ceph 1T'), 'is in Ceph');
  expectSuccess(await create(two, { name: 'team', login, words }));
  await createVolume(one, 'wiki', { pool: 'team' });
  await runOn(two, 'wiki', 'touch /data/file');
  expect(await ceph.rbd('ls', '--namespace', 'team')).toBe(`openebs-${(await statusOf(one, 'wiki')).id}`);
});

it('volumes without the option pool go to the default of the cluster, and keep their pool when it changes', async () => {
  const poolOf = async (name: string) => {
    await createVolume(two, name);
    return (await statusOf(two, name)).pool;
  };
  const setDefault = async (name: string) => {
    await openebsOk(one, `pool default ${name}`);
    await waitFor('two knows it', async () => (await openebsOk(two, 'pool default')) === `${name}\n`);
  };
  expectRefusal(await openebs(one, 'pool default absent'), 'no Ceph pool');
  expect(await poolOf('before')).toBe('default');
  await setDefault('ceph');
  expect(await poolOf('before')).toBe('default');
  expect(await poolOf('after')).toBe('ceph');
  await createVolume(two, 'near', { pool: 'default' });
  expect((await statusOf(two, 'near')).node).not.toBe('');
  await setDefault('default');
  expect(await poolOf('after')).toBe('ceph');
  expect(await poolOf('later')).toBe('default');
});

it('takes a new key while a volume is mounted, and shows no key anywhere', async () => {
  await startIdle(two, 'app', 'shop', '--restart=always');
  const next = await ceph.addUser('next', LEAST);
  expectSuccess(await create(one, { login: next }));
  await runOn(two, 'shop', 'echo second >/data/file; sync /data/file');
  expect(await statusOf(two, 'shop')).toMatchObject({ state: 'ready', error: '' });
  await ceph.ceph('auth', 'rm', 'client.openebs');
  await two.stopEngine();
  await two.startEngine();
  await untilUsable(two);
  const read = () => inside(two, 'app', 'cat /data/file');
  expect(await waitFor('the container runs again', read, { ignoreErrors: true })).toBe('second');

  for (const host of [one, two]) {
    const shown = [
      host.log(),
      await askAdmin(host, '/v1/records?prefix=/openebs/'),
      (await openebs(host, 'status --format json')).stdout,
      await host.shellOk('docker inspect $(docker ps -aq)'),
      // It fails for a process that has just ended.
      (await host.shell('cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ')).stdout,
    ].join();
    expect([ceph.login.secret, next.secret].filter((secret) => shown.includes(secret))).toEqual([]);
    const modes = 'stat -c %a $(grep -lF -f - $(find /var/lib/openebs -type f -size -1000k)) | sort -u';
    expect(await host.shellOk(modes, { input: next.secret })).toBe('600');
  }

  await ceph.ceph('auth', 'rm', 'client.next');
  await untilCeph(one, /^is unusable on .*Ceph refuses user client.next/);
  expectSuccess(await create(two, { login: await ceph.addUser('next', LEAST) }));
  await untilOk(one);
  await two.ok('restart', 'app');
});

it('status says that Ceph is unreachable, and on which host', async () => {
  await ceph.cut(two);
  await untilCeph(one, /^is unreachable on two: no monitor answers/);
  expect((await openebs(two, 'pool ls')).stderr).toContain('ceph is unreachable on two');
  await runOn(two, 'near', 'touch /data/file');
  await ceph.mend(two);
  await untilOk(one);
});

it('status says that Ceph is slow, also while many commands wait for it', async () => {
  ceph.pauseOsd();
  const names = Array.from({ length: 8 }, (_, index) => `waiting${String(index)}`);
  const creates = names.map((name) =>
    one.docker('volume', 'create', '-d', 'openebs', '-o', 'pool=ceph', name),
  );
  const status = await untilCeph(one, /./);
  expect(aboutCeph(status)).not.toContain('unusable');
  const write = inside(two, 'app', 'dd if=/dev/zero of=/data/block bs=4k count=1 conv=fsync status=none');
  await untilCeph(one, /^is slow on two: .*does not answer the reads or writes of shop/m);
  await runOn(two, 'near', 'touch /data/file');
  ceph.resumeOsd();
  await Promise.all([write, ...creates]);
  await untilOk(one);
});

it('status warns before Ceph is full, and says when it is', async () => {
  const before = await ceph.storedBytes();
  await inside(two, 'app', 'dd if=/dev/urandom of=/data/big bs=1M count=32 conv=fsync status=none');
  const stored = await waitFor('Ceph has counted the data', async () => {
    const bytes = await ceph.storedBytes();
    // The file may begin in an object that Ceph has counted before.
    return bytes >= before + 28 * 2 ** 20 && bytes;
  });
  try {
    await ceph.setQuota(Math.round(stored * 1.1));
    await untilCeph(one, /^is nearly full/);
    await ceph.setQuota(2 ** 20);
    await untilCeph(one, /^is full: RBD pool docker has reached its quota$/);
    await expect(createVolume(one, 'more', { pool: 'ceph' })).rejects.toThrow('is full');
  } finally {
    await ceph.setQuota(0);
  }
  await untilOk(one);
});

it('removes a pool only when it and its trash are empty', async () => {
  expectRefusal(await openebs(one, 'pool rm team'), 'has volumes: wiki');
  const { id } = await statusOf(one, 'wiki');
  await one.ok('volume', 'rm', 'wiki');
  expectRefusal(await openebs(one, 'pool rm team'), 'in its trash: wiki');
  await openebsOk(one, `volume rm --now ${id}`);
  expect(await openebsOk(two, 'pool rm team')).toContain('docker/team and user client.team stay in Ceph');
  expect((await ceph.run('rados', '-p', RBD_POOL, '-N', 'team', 'ls')).stdout).not.toMatch(
    /openebs|rbd_data/,
  );
});

it('gives up the volumes of a lost Ceph only by force, deletes no data, and ends the client', async () => {
  const force = () => openebs(one, 'pool rm --force ceph');
  const cut = () => Promise.all([ceph.cut(one), ceph.cut(two)]);
  await openebsOk(one, 'pool default ceph');
  await one.ok('volume', 'rm', 'after');
  const image = `openebs-${(await statusOf(one, 'shop')).id}`;
  expectRefusal(await force(), 'reaches pool ceph');
  await cut();
  expectRefusal(await openebs(one, 'pool rm ceph'), 'pool rm --force ceph');
  expectRefusal(await force(), 'is in use on host two');
  await Promise.all([ceph.mend(one), ceph.mend(two)]);
  await two.ok('rm', '-f', 'app');
  await waitFor('it is released', async () => (await statusOf(one, 'shop')).attachedTo === '');
  await cut();
  expectSuccess(await force());
  await createVolume(one, 'shop');
  expect((await statusOf(one, 'shop')).pool).toBe('default');
  expect(await recordsOf(one, '/openebs/trash/')).toEqual([]);
  expect(await ceph.rbd('ls')).toContain(image);
  for (const host of [one, two])
    await waitFor('the client has ended', async () => !(await containers(host)).includes('openebs-ceph'));
});
