/** A Compose project with its data in directories, as most are, on one host. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../support/applications.js';
import { whyNoConda } from '../support/conda.js';
import type { LabHost } from '../support/lab.js';
import { createSequence } from '../support/sequence.js';

let host: LabHost;
let wiki: Application;
const composeFile = (version: string) => ({
  services: {
    app: idleService({
      environment: { VERSION: version },
      volumes: ['./data:/data', './library:/library', './config:/config'],
    }),
  },
});
const read = () => wiki.inside('app', 'echo $VERSION $(cat /data/page /library/photo /config/*)');

if (whyNoConda !== null) console.warn(`skipped the tests of project protect: ${whyNoConda}`);

describe.skipIf(whyNoConda !== null)('project protect', () => {
  const it = createSequence();

  beforeAll(async () => {
    host = await startApplicationHost('protect');
    wiki = new Application(host, 'wiki');
    await wiki.write({
      'compose.yaml': composeFile('1'),
      'data/page': 'text\n',
      'library/photo': 'picture\n',
      'config/theme': 'light\n',
    });
    await wiki.run('head -c 2000000 /dev/urandom >library/film; docker compose up -d');
  });

  afterAll(() => host.close());

  it('undoes an update with three commands, after a plan that names the directory without undo', async () => {
    const printed = await wiki.run('cd config; docker openebs project protect --yes -o backup=none');
    expect(printed).toMatch(/\/srv\/wiki\/data .*becomes volume wiki_data\n/);
    expect(printed).toContain('creates pool instant');
    expect(printed).toMatch(/\/srv\/wiki\/library .*no +in place\n/);
    expect(printed).toMatch(/\/srv\/wiki\/config .*stays with undo up to 1 MiB/);
    expect(printed).toMatch(/\/srv\/wiki\/config .*yes, as files +in place\n/);
    await wiki.write({ 'compose.yaml': composeFile('2') });
    await wiki.run('docker compose up -d');
    await wiki.inside('app', 'echo migrated >/data/page; echo dark >/config/theme; echo new >/config/added');
    const asked = await wiki.try('docker openebs snapshot rollback -p wiki');
    expect(asked).toMatchObject({
      code: 2,
      stdout: expect.stringMatching(/^keeps +the present data of \/srv\/wiki\/library$/m) as string,
    });
    expect(await wiki.run('docker openebs snapshot rollback -p wiki --yes')).toContain(
      'rolled back /srv/wiki/config, and deleted 1 newer file in it',
    );
    expect(await read()).toBe('1 text picture light');
  });

  it('brings the whole project back from its backup', async () => {
    await wiki.run(
      'echo echo deployed >deploy.sh; mkdir /srv/backups; docker openebs backup repo add nas /srv/backups; docker openebs backup create --project wiki',
    );
    expect(await wiki.run('docker openebs backup ls --why')).toMatch(/manual .* never expires/);
    await wiki.run('docker compose down; rm -r data/* library config compose.yaml deploy.sh');
    await wiki.run('docker openebs backup restore --project wiki --yes; docker compose up -d');
    expect(await read()).toBe('1 text picture light');
    expect(await wiki.run('sh deploy.sh')).toBe('deployed');
  });
});
