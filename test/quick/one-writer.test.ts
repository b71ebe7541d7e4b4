/**
 * A target and initiators of the built image, without an engine. All initiators have the name and the
 * password of the same host, as those of its copy have.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeEach, expect, it } from 'vitest';
import { askRole } from '../../src/dataplane/roles/role-client.js';
import { createLog } from '../../src/log.js';
import { execOk, waitFor } from '../support/exec.js';
import { freePort } from '../support/free-ports.js';
import { repository } from '../support/lab-seed.js';
import { createTcpProxy } from '../support/tcp-proxy.js';

const SIZE = 2 ** 24;
const ACCOUNT = 'v1-1';
const SECRET = 'a-secret-of-a-test';
/** Exit codes of an initiator that the target has refused (plugin/roles/login.h). */
const [REPLACED, IN_USE] = [70, 71];

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'one-writer' };
const directory = mkdtempSync(join(tmpdir(), 'one-writer-'));
const processes: ChildProcess[] = [];
const role = ['/usr/local/lib/openebs/openebs-role', 'target'];
let port: number;
let target: ChildProcess;
let count = 0;

/**
 * Starts a program of the image, with a /run of its own. Sees the directories of the target as /spec and
 * /pool.
 */
function start(program: readonly string[], environment = ''): { child: ChildProcess; run: string } {
  const own = join(directory, String((count += 1)));
  for (const folder of ['upper', 'work', 'root', 'run']) mkdirSync(join(own, folder), { recursive: true });
  for (const folder of ['spec', 'pool']) mkdirSync(join(own, 'upper', folder));
  const script = `
    mount -t overlay -o lowerdir=${repository}/build/image,upperdir=${own}/upper,workdir=${own}/work image ${own}/root
    mount --bind /dev ${own}/root/dev; mount -t proc proc ${own}/root/proc; mount --bind ${own}/run ${own}/root/run
    mount --bind ${directory}/spec ${own}/root/spec; mount --bind ${directory}/pool ${own}/root/pool
    exec chroot ${own}/root env ${environment} "$@"`;
  const namespaces = ['--mount', '--pid', '--fork', '--kill-child'];
  const child = spawn('unshare', [...namespaces, 'sh', '-ec', script, 'sh', ...program], { stdio: 'ignore' });
  processes.push(child);
  return { child, run: join(own, 'run') };
}

interface Initiator {
  /** Exit code; null while it runs. */
  readonly code: () => number | null;
  readonly isServing: () => boolean;
  /** Writes a block, and returns true if that has succeeded. */
  readonly write: () => Promise<boolean>;
  readonly end: (signal: 'TERM' | 'KILL') => Promise<void>;
}

function startInitiator(toPort = port): Initiator {
  const libraries = ['reconnect', 'login'].map((name) => `/usr/local/lib/openebs/libopenebs-${name}.so`);
  const lun = [
    'driver=iscsi,node-name=lun,transport=tcp,lun=1,timeout=0,password-secret=chap',
    `portal=127.0.0.1:${String(toPort)},target=iqn.2016-09.com.openebs:v1`,
    `initiator-name=iqn.2016-09.com.openebs:node-a,user=${ACCOUNT}`,
  ];
  const options = [
    ...['--object', 'secret,id=chap,file=/spec/secret-1', '--blockdev', lun.join()],
    ...['--nbd-server', 'addr.type=unix,addr.path=/run/nbd', '--pidfile', '/run/pid'],
    ...['--export', 'type=nbd,id=export,node-name=lun,name=lun,writable=on'],
  ];
  const { child, run } = start(['qemu-storage-daemon', ...options], `LD_PRELOAD=${libraries.join(':')}`);
  const write = ['bench', '-w', '-c', '1', '-f', 'raw', 'nbd+unix:///lun?socket=/run/nbd'];
  const inside = () =>
    readFileSync(`/proc/${String(child.pid)}/task/${String(child.pid)}/children`, 'utf8').trim();
  return {
    code: () => child.exitCode,
    isServing: () => child.exitCode === null && existsSync(join(run, 'pid')),
    write: async () => {
      const command = ['--target', inside(), '--mount', '--root', 'qemu-img', ...write];
      return execOk('nsenter', command, { timeoutMs: 30_000 }).then(
        () => true,
        () => false,
      );
    },
    end: async (signal) => {
      await execOk('kill', [`-${signal}`, inside()]);
      await waitFor('the initiator has ended', () => child.exitCode !== null || child.signalCode !== null);
    },
  };
}

/**
 * Starts initiators until the target admits one, as the role does. Returns the exit codes of the refused ones
 * too.
 */
async function retry(): Promise<{ initiator: Initiator; refused: Set<number | null> }> {
  const refused = new Set<number | null>();
  for (;;) {
    const initiator = startInitiator();
    await waitFor('it serves or has ended', () => initiator.isServing() || initiator.code() !== null);
    if (initiator.isServing()) return { initiator, refused };
    refused.add(initiator.code());
  }
}

beforeEach(async () => {
  port = await freePort();
  for (const folder of ['spec', 'pool']) {
    rmSync(join(directory, folder), { recursive: true, force: true });
    mkdirSync(join(directory, folder));
  }
  writeFileSync(join(directory, 'pool/disk.img'), '');
  truncateSync(join(directory, 'pool/disk.img'), SIZE);
  writeFileSync(join(directory, 'spec/secret-1'), SECRET);
  const spec = [
    ...['generation 0a', 'volume v1', 'iqn iqn.2016-09.com.openebs:v1', 'address 127.0.0.1', 'drain 1'],
    ...[`port ${String(port)}`, `size ${String(SIZE)}`, 'file disk.img'],
    `admit iqn.2016-09.com.openebs:node-a ${ACCOUNT} secret-1`,
  ];
  writeFileSync(join(directory, 'spec/spec'), `${spec.join('\n')}\n`);
  await startTarget();
  return () => {
    for (const child of processes.splice(0)) child.kill('SIGKILL');
  };
});

afterAll(() => {
  rmSync(directory, { recursive: true, force: true });
});

async function startTarget(): Promise<void> {
  target = start(role, 'OPENEBS_IMAGE=test').child;
  // It listens before it admits anybody.
  await waitFor('the target is ready', async () => (await stateOfTarget()) === 'ready');
}

async function killTarget(): Promise<void> {
  target.kill('SIGKILL');
  await waitFor('the target has ended', async () => (await stateOfTarget()) === undefined);
}

const stateOfTarget = async () => (await askRole(ctx, join(directory, 'spec'), 'status'))?.state;

it('a target admits one of several initiators, and the next one after a logout', async () => {
  const all = Array.from({ length: 3 }, () => startInitiator());
  await waitFor('all but one have ended', () => all.filter((one) => one.code() === IN_USE).length === 2);
  const first = all.find((one) => one.code() === null)!;
  await waitFor('the first one serves', first.isServing);
  // Also while the first one has to reconnect, because its target restarts.
  await killTarget();
  await startTarget();
  const other = startInitiator();
  await waitFor('the other one was refused', () => other.code() === IN_USE);
  expect(await first.write()).toBe(true);
  await first.end('TERM');
  expect((await retry()).refused).toEqual(new Set());
});

it('an initiator that was replaced while it had no network never returns', async () => {
  await using proxy = await createTcpProxy(port);
  const first = startInitiator(proxy.port);
  await waitFor('the first one serves', first.isServing);
  proxy.cut();
  proxy.restore();
  expect(await first.write()).toBe(true);
  proxy.cut();
  const { initiator: second, refused } = await retry();
  expect(refused).toEqual(new Set([IN_USE]));
  await second.end('TERM');
  proxy.restore();
  await waitFor('the first one was refused', () => first.code() === REPLACED);
});

it('a target whose host went back to an earlier state never admits the initiator again', async () => {
  const initiator = startInitiator();
  await waitFor('it serves', initiator.isServing);
  const [logins, users] = ['spec/writer', 'spec/served'].map((name) => join(directory, name)) as [
    string,
    string,
  ];
  const earlier = readFileSync(logins);
  await killTarget();
  await startTarget();
  expect(await initiator.write()).toBe(true);
  await killTarget();
  writeFileSync(logins, earlier);
  start(role, 'OPENEBS_IMAGE=test');
  await waitFor('the account is rejected', () => readFileSync(users, 'utf8') === `${ACCOUNT} lost\n`);
});

/** Flags of a message in the last stage of a login. */
const [CONTINUES, COMPLETES] = [0x04, 0x87];

/** Makes the header of a login request or response (RFC 7143, 11.12 and 11.13). */
function loginHeader(opcode: number, flags: number, dataLength: number): Buffer {
  const header = Buffer.alloc(48);
  header.set([opcode, flags]);
  header.writeUInt32BE(dataLength, 4);
  return header;
}

it('a caller without the password does not become the writer', async () => {
  const keys = Buffer.from('InitiatorName=iqn.2016-09.com.attacker\0SessionType=Discovery\0\0\0\0');
  const note = readFileSync(join(directory, 'spec/writer'), 'utf8');
  const socket = connect(port, '127.0.0.1');
  const ask = async (flags: number) => {
    const request = loginHeader(0x43, flags, keys.length - 3);
    // tgtd repeats these bytes, the ISID, the session and the tag, in its response. They look like its demand
    // for a password.
    request.write('\x80CHAP_C=0x', 8, 'latin1');
    socket.write(Buffer.concat([request, keys]));
    const [response] = (await once(socket, 'data')) as [Buffer];
    return response;
  };
  const first = await ask(CONTINUES);
  const last = await ask(COMPLETES);
  socket.destroy();
  expect(first.includes('CHAP_C=0x')).toBe(true);
  expect(last[1]).toBe(COMPLETES);
  expect(readFileSync(join(directory, 'spec/writer'), 'utf8')).toBe(note);
});

it('an initiator keeps its volume after a false target has refused it', async () => {
  const initiator = startInitiator();
  await waitFor('it serves', initiator.isServing);
  await killTarget();
  const falseTarget = createServer((socket) => {
    socket.on('error', () => undefined);
    socket.once('data', (request: Buffer) => {
      const refusal = loginHeader(0x23, COMPLETES, 0);
      request.copy(refusal, 16, 16, 20);
      refusal.writeUInt16BE(0x0302, 36);
      socket.end(refusal);
      falseTarget.close();
    });
  });
  const hasRefused = new Promise((resolve) => falseTarget.once('close', resolve));
  await waitFor('the port is free', () =>
    once(falseTarget.listen(port, '127.0.0.1'), 'listening').catch(() => false),
  );
  await hasRefused;
  await startTarget();
  expect(await initiator.write()).toBe(true);
});
