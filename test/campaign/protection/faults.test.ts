/** `project protect` on a bad day, and with the tools and the directories that people have. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, untilUsable } from '../../support/product.js';

let host: LabHost;

const untilNothingRuns = (application: Application) =>
  waitFor(
    'no operation runs',
    async () => !(await application.run('docker openebs operation ls')).includes('running'),
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
  );

if (whyNoConda !== null) console.warn(`skipped the faults of project protect: ${whyNoConda}`);

describe.skipIf(whyNoConda !== null)('project protect', () => {
  beforeAll(async () => {
    host = await startApplicationHost('faults', {}, '5.5.1', startCrashHost);
  });

  afterAll(() => host.close());

  it('has the data in one place after a power loss, and after a kill of unprotect', async () => {
    const notes = new Application(host, 'notes');
    const command = ['sh', '-c', 'echo start >>/data/starts; sync; echo start; exec sleep 100000'];
    await notes.write({
      'compose.yaml': { services: { app: idleService({ command, volumes: ['./data:/data'] }) } },
    });
    await notes.run('docker compose up -d');
    await notes.inside('app', 'echo before >/data/note; sync');
    await host.shellOk('sync -f /var/lib');
    arm(host, { action: 'wait', point: 'after import has set the original aside' });
    const protecting = notes.try('docker openebs project protect notes --yes -o backup=none');
    await waitFor('the directory is aside', () => Promise.resolve(hasFired(host)), {
      timeoutMs: LONG_WAIT_MS,
    });
    await host.powerOff();
    await protecting;
    disarm(host);
    await host.powerOn();
    await installCompose(host, '5.5.1');
    await untilUsable(host);
    await untilNothingRuns(notes);
    await notes.inside('app', 'echo protected >>/data/note');
    expect(await notes.run('cat /srv/.openebs-originals/notes_data-*/note data/note')).toBe(
      'before\nbefore\nprotected',
    );

    await killAt(host, 'after export has switched a volume', () =>
      notes.try('docker openebs project unprotect notes --yes'),
    );
    await untilNothingRuns(notes);
    await notes.inside('app', 'echo plain >>/data/note');
    expect(await notes.run('cat data/note; docker volume ls -q')).toBe('before\nprotected\nplain');
  }, 900_000);

  it('has undo, and leaves a large library and a link alone', async () => {
    const album = new Application(host, 'album');
    const app = idleService({
      environment: { VERSION: '${VERSION}' },
      volumes: ['./db:/db', './linked:/linked', './media:/media', '/srv/archive:/archive:ro'],
    });
    await album.write({
      'compose.yaml': { services: { app } },
      '.env': 'VERSION=1',
    });
    await album.run(`mkdir media /srv/album-disk; ln -s /srv/album-disk linked; ln -s album/media /srv/archive
      perl -e 'for (1 .. 200_000) { mkdir "media/" . $_ % 100; open my $file, ">", "media/" . $_ % 100 . "/$_" }'
      docker compose up -d`);
    await album.inside('app', 'echo old >/db/rows');
    const printed = await album.run('docker openebs project protect album --yes -o backup=none');
    expect(printed).toContain('it is a symbolic link to /srv/album-disk');
    await album.run('echo VERSION=2 >.env; docker compose up -d');
    await album.inside('app', 'echo new >/db/rows');
    await album.run('docker openebs snapshot rollback -p album --yes; docker compose up -d');
    expect(await album.inside('app', 'echo $VERSION $(cat /db/rows)')).toBe('1 old');
    await album.run(
      'docker compose down; docker openebs project protect album --exclude media --yes -o backup=none',
    );
  }, 900_000);

  it('reports a lost env file, a variable of a shell and a volume of a former project, also in the restore', async () => {
    const renamed = new Application(host, 'renamed');
    await renamed.write({
      'compose.yaml': {
        services: {
          app: idleService({
            env_file: ['app.env'],
            environment: { KEY: '${TYPED}' },
            volumes: ['./data:/data', 'former:/former'],
          }),
        },
        volumes: { former: { external: true } },
      },
      'app.env': 'A=1',
    });
    await renamed.run(`docker volume create -d openebs -o size=64M --label com.docker.compose.project=former former
      TYPED=secret docker compose up -d; rm app.env`);
    const { code, stdout } = await renamed.try('docker openebs project protect renamed --yes -o backup=none');
    expect(stdout).toMatch(/gap: no backup has \S+app\.env/);
    expect(stdout).toContain('gap: it writes to volume former');
    expect(stdout).toContain('gap: only a shell has set the variable TYPED');
    expect(code).toBe(1);
    await renamed.run('echo TYPED=secret >.env');
    expect(
      (await renamed.try('docker openebs project protect renamed --exclude former --yes -o backup=none'))
        .stdout,
    ).not.toMatch(/gap: (it writes|only a shell)/);

    await renamed.run(`mkdir -p /srv/repository
      echo password-of-the-test | docker openebs backup repo add nas /srv/repository --password-file - --create
      docker openebs backup create --project renamed || true
      docker rm -f renamed-app-1`);
    const restored = await renamed.try('docker openebs backup restore --project renamed --yes');
    expect(restored.stdout).toMatch(/gap in project renamed: no backup has \S+app\.env/);
    await renamed.run('docker openebs backup repo rm nas --force --yes');
  });

  it('reads the files of Portainer from its volume, and reports those that nobody has', async () => {
    const stack = new Application(host, 'stack');
    const create = (project: string, directory: string) =>
      `docker run -d --network none -v /srv/stack/${project}:/data -l com.docker.compose.project=${project} \
        -l com.docker.compose.service=app -l com.docker.compose.oneoff=False \
        -l com.docker.compose.project.working_dir=${directory} \
        -l com.docker.compose.project.config_files=${directory}/docker-compose.yml lab`;
    await stack.run(`docker tag lab portainer/portainer-ce
      docker run -d --name portainer --network none -v /var/run/docker.sock:/var/run/docker.sock -v portainer:/data portainer/portainer-ce
      docker exec portainer sh -c 'mkdir -p /data/compose/7; cd /data/compose/7; echo "services: { app: {} }" >docker-compose.yml; echo A=1 >stack.env'
      ${create('managed', '/data/compose/7')}; ${create('remote', '/home/laptop/remote')}`);
    expect(await stack.run('docker openebs project protect managed --yes -o backup=none')).toMatch(
      /^files +stack\.env, docker-compose\.yml$/m,
    );
    expect(await stack.try('docker openebs project protect remote --yes -o backup=none')).toMatchObject({
      code: 1,
    });
    expect((await stack.try('docker openebs status')).stdout).toContain(
      '/home/laptop/remote/docker-compose.yml',
    );
    expect(await askAdmin(host, '/metrics')).toMatch(/^openebs_project_gaps\{.*"remote".*\} 1$/m);
  });
});
