/**
 * Draws the plot of docs/costs.md: the same requests to a file in a local volume, in two of ours, and on NFS.
 * `qemu-img bench` sends them all, because it has its own NFS client, and not every kernel has one. The
 * server is NFS-Ganesha, in user space.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume, NO_TRASH, startIdle, startProductHost } from '../support/product.js';
import { FILE_MIB, writeFile } from './fio.js';
import { drawPlot, type Panel } from './plot.js';
import { requestsPerSecond } from './qemu-img.js';
import { median, save, sized } from './table.js';

const GANESHA = `
  NFS_CORE_PARAM { Protocols = 3; Enable_NLM = false; Enable_RQUOTA = false; }
  NFSV4 { Graceless = true; }
  EXPORT { Export_Id = 1; Path = /var/lib/share; Protocols = 3; Access_Type = RW; Squash = None; SecType = sys; FSAL { Name = VFS; } }`;

const WRITE = '-w --pattern=165';
/** Each write is flushed, and each block is read once, so that no server can answer from its memory. */
const WORK = [
  {
    title: 'Commits: write 4 KiB and flush',
    unit: 'per second',
    requests: 1000,
    options: `${WRITE} -d 1 -s 4k --flush-interval=1`,
  },
  {
    title: 'Scattered reads: 4 KiB, 32 at a time',
    unit: 'per second',
    requests: 20_000,
    options: '-d 32 -s 4k -S 4124k',
  },
  {
    title: 'Large writes: 1 MiB, flush after 64',
    unit: 'MiB/s',
    requests: FILE_MIB,
    options: `${WRITE} -d 4 -s 1M --flush-interval=64`,
  },
];
let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'comparison' }, NO_TRASH);
});

afterAll(() => host.close());

/** Writes the file, and returns the arguments with which qemu-img reaches it directly. */
async function prepare(name: string, source = name): Promise<string> {
  await startIdle(host, name, source);
  await writeFile(host, name);
  return `-i native /proc/${await host.ok('container', 'inspect', '-f', '{{.State.Pid}}', name)}/root/data/file`;
}

async function prepareNfs(): Promise<string> {
  await prepare('share', '/var/lib/share');
  await host.shellOk('mkdir -p /var/lib/nfs/ganesha /run/ganesha /run/rpcbind; cat > /run/ganesha.conf', {
    input: GANESHA,
  });
  host.spawn('rpcbind', ['-f']);
  await waitFor('rpcbind answers', async () => (await host.shell('rpcinfo -p 127.0.0.1')).code === 0);
  const server = host.spawn('ganesha.nfsd', ['-F', '-f', '/run/ganesha.conf', '-L', 'STDERR']);
  await waitFor('the NFS server is ready', () => {
    expect(server.output()).toContain('NFS SERVER INITIALIZED');
    return true;
  });
  return 'nfs://127.0.0.1/var/lib/share/file';
}

async function measure(options: string, requests: number): Promise<number> {
  const output = await host.shellOk(`
    for file in /var/lib/share/file /var/lib/openebs/pools/*/*/disk.img; do dd if=$file iflag=nocache count=0 status=none; done
    qemu-img bench -f raw -t none -c ${String(requests)} ${options}`);
  return requestsPerSecond(output, requests);
}

test('compares volumes with the local driver and with NFS', async () => {
  await createVolume(host, 'direct');
  await createVolume(host, 'iscsi', { access: 'iscsi' });
  const files = {
    "Docker's local driver": await prepare('local'),
    'openebs, own host': await prepare('direct'),
    'openebs over iSCSI': await prepare('iscsi'),
    'NFS, in user space': await prepareNfs(),
  };
  const panels: Panel[] = [];
  for (const { title, unit, requests, options } of WORK) {
    const bars = [];
    for (const [name, file] of Object.entries(files)) {
      const rates = [];
      for (let round = 0; round < sized(3, 1); round += 1)
        rates.push(await measure(`${options} ${file}`, sized(requests, 64)));
      expect(median(rates), `${title}: ${name}`).toBeGreaterThan(0);
      bars.push({ name, value: median(rates), isOurs: name.startsWith('openebs') });
    }
    panels.push({ title, unit, bars });
  }
  save('speed.svg', drawPlot(panels));
});
