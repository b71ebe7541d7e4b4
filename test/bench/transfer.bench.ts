/**
 * Measures the passes of a move between two directories of this machine, over the link and without an engine.
 */
import { once } from 'node:events';
import { createReadStream, mkdirSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { connect, createServer, type TLSSocket } from 'node:tls';
import { test } from 'vitest';
import type { Certificates } from '../../src/cluster/certificates/certificates.js';
import type { Replica } from '../../src/dataplane/pools/pool.js';
import { pullReplica } from '../../src/volumes/storing/replica-transfers.js';
import { PoolHost, run } from '../support/real-pools.js';
import { OTHER_HOST, startReplicaLinks } from '../support/replica-links.js';
import { atLeast, atMost, BULK_MIB, median, report, sized, SLOW_ROUNDS, timedMs } from './table.js';

const MIB = 2 ** 20;
const PIECES = sized(8, 1);
const PIECE_MIB = BULK_MIB / PIECES;
/** From the start of one piece of data to that of the next. */
const STEP_MIB = 1024;
const host = new PoolHost({ isMeasured: true });
const { ctx } = host;
const source: Replica = {
  pool: 'old',
  volumeId: 'v111111111',
  sizeBytes: PIECES * STEP_MIB * MIB,
  generation: 1,
  isThick: false,
};
const starts = Array.from({ length: PIECES }, (_, piece) => piece * STEP_MIB * MIB);

/** The yardstick knows where the data is. It compares nothing, and reads nothing back. */
async function copyOverTls({ server: { certificate, key } }: Certificates): Promise<void> {
  const file = join(host.directoryOf('new'), 'copy.img');
  const server = createServer({ cert: certificate, key }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  for (const start of starts) {
    const sender = connect({ host: '127.0.0.1', port, rejectUnauthorized: false });
    const [receiver] = (await once(server, 'secureConnection')) as [TLSSocket];
    const piece = { start, end: start + PIECE_MIB * MIB - 1, highWaterMark: MIB };
    const copy = await open(file, start === 0 ? 'w' : 'r+');
    await Promise.all([
      pipeline(createReadStream(host.fileOf(source), piece), sender),
      pipeline(receiver, copy.createWriteStream({ start, highWaterMark: MIB })),
    ]);
  }
  server.close();
  await using copy = await open(file);
  await copy.sync();
}

test('measures the passes of a move', async () => {
  for (const pool of ['old', 'new']) mkdirSync(host.directoryOf(pool), { recursive: true });
  const pools = host.startPools();
  await pools.of(source.pool).create(ctx, source, () => Promise.resolve(false));
  const dd = (...args: string[]) => run('dd', ...args, 'status=none');
  const random = ['if=/dev/urandom', `of=${host.fileOf(source)}`, 'bs=1M', 'iflag=fullblock'];
  for (const start of starts)
    dd(...random, 'conv=notrunc,fsync', `seek=${String(start / MIB)}`, `count=${String(PIECE_MIB)}`);
  const links = await startReplicaLinks(host, pools);
  const pull = { volume: 'db', from: OTHER_HOST, source, pool: 'new', progress: () => undefined };
  const [plain, first, last]: [number[], number[], number[]] = [[], [], []];
  for (let round = 0; round < SLOW_ROUNDS; round++) {
    // A volume writes with direct I/O, so its data is not in the page cache.
    dd(`if=${host.fileOf(source)}`, 'iflag=nocache', 'count=0');
    plain.push(await timedMs(() => copyOverTls(links.certificates)));
    rmSync(join(host.directoryOf('new'), 'copy.img'));
    first.push(await timedMs(() => pullReplica(ctx, links, { ...pull, isLast: false })));
    last.push(await timedMs(() => pullReplica(ctx, links, { ...pull, isLast: true })));
    await pools.of('new').transfers.discard({ ...source, pool: 'new' });
  }
  const speed = (times: number[]) => (BULK_MIB * 1000) / median(times);
  atLeast('move: first pass over the link', speed(first), {
    unit: 'MiB/s',
    goal: 0.8 * speed(plain),
    yardstick: `80 % of a sparse copy over plain TLS (${speed(plain).toFixed(0)} MiB/s)`,
  });
  atMost('move: last pass without changes, per GiB', (median(last) * 1024) / BULK_MIB, {
    unit: 'ms',
    goal: 2500,
    yardstick: 'half of the 10 s for which a move of 2 GiB may stop containers',
  });
  report('transfer');
});
