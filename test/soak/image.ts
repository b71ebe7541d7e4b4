/** Builds the image of the soak test's workloads: PostgreSQL and Perl from Debian packages. */
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { execOk } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { cached, hashOf } from '../support/cache.js';

const SOAK_PACKAGES = 'postgresql-17,perl-base,dash,bash,coreutils,sed,grep,findutils,libc-bin';
/** Makes the image smaller: removes the manuals, and LLVM, which PostgreSQL needs only to compile queries. */
const prune =
  'rm -rf "$1"/usr/share/doc "$1"/usr/share/man "$1"/usr/share/locale "$1"/usr/lib/llvm* "$1"/usr/lib/*/libLLVM*';
const accounts =
  'printf "root:x:0:0::/:/bin/sh\\nuser:x:1234:1234::/:/bin/sh\\n" >/etc/passwd; ' +
  'printf "root:x:0:\\nuser:x:1234:\\n" >/etc/group; mkdir -p -m 1777 /tmp';

export const postgresPrograms = '/usr/lib/postgresql/17/bin';

/** Gives the host an image with the files of these packages, whose names have commas between them. */
export async function importDebianImage(
  host: LabHost,
  name: string,
  packages: string,
  suite = 'trixie',
): Promise<void> {
  const folder = await cached(`${name}-image`, hashOf(packages, prune), async (unfinished) => {
    mkdirSync(unfinished, { recursive: true });
    const tar = join(unfinished, 'root.tar');
    await execOk(
      'mmdebstrap',
      [
        ...['--quiet', '--variant=extract', '--mode=root', `--include=${packages}`],
        ...['--aptopt=APT::Install-Recommends "false"', `--customize-hook=${prune}`],
        ...[suite, tar, `deb http://deb.debian.org/debian ${suite} main`],
      ],
      { timeoutMs: 600_000 },
    ).catch((reason: unknown) => {
      rmSync(unfinished, { recursive: true, force: true });
      throw reason;
    });
  });
  await host.ok('import', join(folder, 'root.tar'), `${name}-base:latest`);
  await host.ok(
    'run',
    '--name',
    `${name}-accounts`,
    '--network',
    'none',
    `${name}-base`,
    'sh',
    '-ec',
    accounts,
  );
  await host.ok('commit', `${name}-accounts`, `${name}:latest`);
  await host.ok('rm', `${name}-accounts`);
}

export function importSoakImage(host: LabHost): Promise<void> {
  return importDebianImage(host, 'soak', SOAK_PACKAGES);
}
