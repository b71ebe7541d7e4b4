/**
 * Creates images for test containers from programs of this machine, so that no registry is needed. `lab`
 * contains a shell, common tools and fio. `lab-content` also has files in /data, which it declares as a
 * volume.
 */
import { existsSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { execOk } from './exec.js';
import type { LabHost } from './lab.js';

const programs = [
  ...['sh', 'fio', 'cat', 'chmod', 'chown', 'cp', 'cut', 'date', 'dd', 'df', 'du', 'echo', 'env', 'false'],
  ...[
    'find',
    'fstrim',
    'grep',
    'head',
    'id',
    'ln',
    'ls',
    'mkdir',
    'mv',
    'rm',
    'rmdir',
    'sed',
    'seq',
    'setpriv',
  ],
  ...[
    'sha256sum',
    'sleep',
    'sort',
    'stat',
    'sync',
    'tail',
    'tar',
    'test',
    'touch',
    'tr',
    'true',
    'truncate',
    'wc',
  ],
];

/** Runs until it gets SIGTERM, and then exits at once. A plain `sleep` as pid 1 would ignore SIGTERM. */
const idle = `CMD ["sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait"]`;

function pathOf(name: string): string {
  const folders = ['/usr/bin', ...(process.env['PATH'] ?? '').split(':'), '/usr/sbin'];
  const path = folders.map((folder) => resolve(folder, name)).find((file) => existsSync(file));
  if (path === undefined)
    throw new Error(`the lab image needs the program ${name}: install it on this machine`);
  return path;
}

/** Lists the programs, the loader and all libraries that they load. */
async function fileClosure(): Promise<string[]> {
  const paths = programs.map(pathOf);
  const loaded = await execOk('ldd', paths);
  const libraries = [...loaded.matchAll(/(?:=> |^\t)(\/\S+) \(0x/gm)].map((match) => match[1] ?? '');
  return [...new Set([...paths, ...libraries])].sort();
}

export async function imageInputs(): Promise<string> {
  const files = await fileClosure();
  return idle + (await execOk('stat', ['--dereference', '--format', '%n %s %Y', ...files]));
}

export async function createImages(host: LabHost): Promise<void> {
  const work = mkdtempSync(join(tmpdir(), 'lab-image-'));
  try {
    const tar = join(work, 'lab.tar');
    await writeRootTar(tar, work);
    await host.ok('import', '--change', idle, tar, 'lab:latest');
    const script =
      'mkdir -p /data/sub && echo from the image >/data/greeting && echo below >/data/sub/file && ' +
      'chown -R 1234:1234 /data/sub';
    await host.ok('run', '--name', 'content', '--network', 'none', 'lab:latest', 'sh', '-c', script);
    // The engine lists images of the same second in a random order, and tests compare such lists.
    await delay(1000 - (Date.now() % 1000));
    await host.ok('commit', '--change', 'VOLUME /data', '--change', idle, 'content', 'lab-content:latest');
    await host.ok('rm', 'content');
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

async function writeRootTar(tar: string, work: string): Promise<void> {
  const root = join(work, 'root');
  await execOk('sh', [
    '-ec',
    `mkdir -p "$1/usr/bin" "$1/usr/sbin" "$1/usr/lib" "$1/usr/lib64" "$1/etc" "$1/proc" "$1/sys" "$1/dev" "$1/run" "$1/var"
     mkdir -m 1777 "$1/tmp"
     for name in bin sbin lib lib64; do ln -s usr/$name "$1/$name"; done`,
    'sh',
    root,
  ]);
  for (const file of await fileClosure()) {
    // `cp` writes through the image's links, such as /lib -> usr/lib, so the machine may have another layout.
    // If the source is a link, it copies the file behind it.
    await execOk('sh', [
      '-ec',
      'mkdir -p "$1$(dirname "$2")" && cp -L "$3" "$1$2"',
      'sh',
      root,
      file,
      realpathSync(file),
    ]);
  }
  writeFileSync(join(root, 'etc/passwd'), 'root:x:0:0::/:/bin/sh\nuser:x:1234:1234::/:/bin/sh\n');
  writeFileSync(join(root, 'etc/group'), 'root:x:0:\nuser:x:1234:\n');
  await execOk('tar', ['-C', root, '-cf', tar, '.']);
}
