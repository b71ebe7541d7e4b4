/** A project with seven small volumes and a converted directory, which share a snapshot of restic. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { addLocalRepository, type LocalRepository } from '../../support/backups.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createSequence } from '../../support/sequence.js';

const NAMES = Array.from({ length: 7 }, (_, index) => `v${String(index)}`);
const DESCRIBE = 'cd /m; find . -mindepth 1 -exec stat -c "%n %a %u" {} + | sort; sha256sum */*';

describe.skipIf(whyNoConda !== null)('the backups of small volumes', () => {
  const it = createSequence();
  let host: LabHost;
  let repository: LocalRepository;
  let wiki: Application;

  beforeAll(async () => {
    host = await startApplicationHost('many-volumes');
    repository = await addLocalRepository(host);
    wiki = new Application(host, 'wiki');
    const volumeOf = (name: string) => ({
      driver: 'openebs',
      driver_opts: name === 'v0' ? { size: '320M', fs: 'xfs' } : { size: '32M' },
    });
    const app = idleService({ volumes: ['./pages:/m/pages', ...NAMES.map((name) => `${name}:/m/${name}`)] });
    const volumes = Object.fromEntries(NAMES.map((name) => [name, volumeOf(name)]));
    await wiki.write({ 'compose.yaml': { services: { app }, volumes }, 'pages/start': 'start\n' });
    await wiki.run('docker compose up -d');
    // With its short holes filled, the file would not fit into its volume.
    await wiki.inside(
      'app',
      `cd /m; for name in v0 v1 v2 v3 v4 v5; do echo $name >$name/file; done; chown 70 v1 v2/file; chmod 710 v1
      for block in $(seq 400); do echo x | dd of=v3/disk bs=128k seek=$block conv=notrunc 2>/dev/null; done`,
    );
    await wiki.run('docker openebs project protect --yes --convert ./pages -o size=32M -o snapshots=none');
  }, 3 * LONG_WAIT_MS);

  afterAll(() => host.close());

  it('share one snapshot, which plain restic restores', async () => {
    await repository.run('restic restore latest:/data --host volumes-wiki --sparse --target /var/lib/plain');
    const found = await wiki.run('cd /var/lib/plain; cat wiki_v0/file wiki_pages/start; ls | wc -l');
    expect(found).toBe('v0\nstart\n8');
  });

  it('are verified one by one', async () => {
    expect(await wiki.run('docker openebs backup verify wiki_v3')).toContain('matches its checksums');
  });

  it('come back with their owners and holes', async () => {
    const before = await wiki.inside('app', DESCRIBE);
    await wiki.run(`rm pages/start; docker compose down -v
      docker openebs backup restore --project wiki --files replace --yes; docker compose up -d`);
    expect(await wiki.inside('app', DESCRIBE)).toBe(before);
  });
});
