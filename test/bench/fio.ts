/** Runs fio in a container, on the file /data/file with random bytes. */
import type { LabHost } from '../support/lab.js';
import { inside } from '../support/product.js';
import { isShort, sized, timedMs } from './table.js';

export const FILE_MIB = sized(256, 8);

export interface Job {
  readonly rw: string;
  readonly block: '4k' | '1M';
  readonly depth: number;
}

export const JOBS: readonly Job[] = [
  { rw: 'randread', block: '4k', depth: 1 },
  { rw: 'randread', block: '4k', depth: 32 },
  { rw: 'read', block: '1M', depth: 4 },
  { rw: 'randwrite', block: '4k', depth: 1 },
  { rw: 'randwrite', block: '4k', depth: 32 },
  { rw: 'write', block: '1M', depth: 4 },
];

export const nameOf = ({ rw, block, depth }: Job): string => `${block} ${rw}, depth ${String(depth)}`;
export const unitOf = ({ block }: Job): string => (block === '4k' ? 'IOPS' : 'MiB/s');

export async function writeFile(host: LabHost, container: string): Promise<void> {
  const count = String(FILE_MIB);
  await inside(
    host,
    container,
    `dd if=/dev/urandom of=/data/file bs=1M count=${count} conv=fsync 2>/dev/null`,
  );
}

/** Runs one job with direct I/O, and returns its requests per second. */
export async function fio(
  host: LabHost,
  container: string,
  { rw, block, depth }: Job,
  seconds = 2,
): Promise<number> {
  // The short form counts requests: on a busy machine, a short time could end before the first one.
  const length = isShort ? '--number_ios=100' : `--runtime=${String(seconds)} --time_based`;
  const job = `--rw=${rw} --bs=${block} --iodepth=${String(depth)} ${length}`;
  const file = `--name=job --filename=/data/file --size=${String(FILE_MIB)}M --direct=1 --ioengine=libaio --norandommap`;
  const text = await inside(host, container, `fio ${file} ${job} --output-format=json 2>/dev/null`);
  interface Side {
    iops: number;
  }
  const parsed = JSON.parse(text.slice(text.indexOf('{'))) as { jobs: { read: Side; write: Side }[] };
  const side = parsed.jobs[0]?.[rw.includes('write') ? 'write' : 'read'];
  return side?.iops ?? 0;
}

/**
 * Writes a file through the page cache, as most programs do, and waits until it is on the disk. Returns
 * MiB/s. Give each round a new file: in a virtual machine, the memory of a deleted one can be eight times as
 * fast as any other, and only a plain directory would get that for all its writes.
 */
export async function writeBuffered(host: LabHost, container: string, file: string): Promise<number> {
  const mib = sized(300, 4);
  // Beside other tests, it would wait for the disks of all their hosts.
  const sync = isShort ? 'true' : 'sync';
  await inside(host, container, sync);
  const script = `dd if=/dev/zero of=${file} bs=1M count=${String(mib)} conv=fsync 2>/dev/null`;
  return mib / ((await timedMs(() => inside(host, container, script))) / 1000);
}
