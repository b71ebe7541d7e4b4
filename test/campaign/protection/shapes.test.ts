/**
 * Projects in the shapes that public Compose files have. Each is protected, updated, rolled back and backed
 * up. Then its host is lost, and the command that the restore prints must bring back each file.
 */
import { expect, it } from 'vitest';
import { agreeing, Application, applicationHost, idleService } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { execOk, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';

interface Shape {
  readonly name: string;
  /** `VERSION` in `.env` is the update. */
  readonly files: Readonly<Record<string, string | object>>;
  /** The options with which its user runs Compose. */
  readonly compose?: string;
  readonly prepare?: string;
  /** The files that the service `app` writes, and that a rollback brings back. */
  readonly undone: readonly string[];
  /** Those that only a backup brings back. */
  readonly inPlace: readonly string[];
  /** A script for `app`, and what it prints if the rest of the project is there. */
  readonly check?: readonly [script: string, expected: string];
}

const app = (more: object) => idleService({ environment: { VERSION: '${VERSION}' }, ...more });

const shapes: readonly Shape[] = [
  {
    name: 'photos',
    files: {
      'docker-compose.yml': {
        services: {
          app: app({
            image: 'lab-content',
            volumes: [
              '${UPLOADS}:/upload',
              './postgres:/pg',
              'cache:/cache',
              '/scratch',
              '/etc/localtime:/etc/localtime:ro',
            ],
          }),
          reader: idleService({ volumes: ['./postgres:/pg:ro'] }),
        },
        volumes: { cache: {} },
      },
      'postgres/PG_VERSION': '17',
    },
    prepare: 'echo UPLOADS=./library >>.env; mkdir library; head -c 2000000 /dev/zero >library/film',
    undone: ['/pg/f', '/cache/f', '/scratch/f', '/data/f'],
    inPlace: ['/upload/f'],
  },
  {
    name: 'drill',
    files: {
      'compose.yaml': {
        include: ['db/compose.yaml'],
        networks: { proxy: { external: true } },
        secrets: { key: { file: './key' } },
      },
      'db/compose.yaml': {
        services: {
          app: app({
            network_mode: undefined,
            networks: ['proxy'],
            environment: { VERSION: '${VERSION}', PASSWORD: '${PASSWORD}' },
            env_file: ['/srv/shared/common.env'],
            secrets: ['key'],
            volumes: [
              './state:/state',
              './conf.d:/conf.d:ro',
              '/srv/certs/x.pem:/x.pem:ro',
              './acme.json:/acme.json',
            ],
          }),
          extra: idleService({
            profiles: ['extra'],
            image: 'drill-extra',
            build: { context: './proxy', network: 'none' },
            pull_policy: undefined,
          }),
        },
      },
      'db/.env': 'PASSWORD=secret',
      'db/conf.d/site': 'site\n',
      'db/acme.json': '',
      'db/proxy/Dockerfile': 'FROM lab\n',
      key: 'key\n',
      '/srv/shared/common.env': 'COMMON=common',
      '/srv/certs/x.pem': 'pem\n',
    },
    compose: '--profile extra',
    prepare: 'docker network create proxy',
    undone: ['/state/f', '/acme.json'],
    inPlace: [],
    check: [
      'echo $PASSWORD $COMMON $(cat /run/secrets/key /conf.d/site /x.pem)',
      'secret common key site pem',
    ],
  },
  {
    name: 'named',
    files: {
      'prod.yaml': {
        services: {
          app: app({
            image: 'lab-content',
            volumes: ['named:/named', './db:/db', '/srv/media:/media', '/srv/media/tv:/tv'],
          }),
        },
        volumes: { named: {} },
      },
      'db/app.sqlite': '',
    },
    compose: '--file prod.yaml',
    undone: ['/named/f', '/data/f', '/db/f'],
    inPlace: ['/media/f', '/tv/f'],
  },
  {
    name: 'whole',
    files: {
      'compose.yaml': {
        services: { app: app({ volumes: ['.:/app', '/app/modules', 'bound:/bound', 'own:/own'] }) },
        volumes: { own: {}, bound: { driver_opts: { type: 'none', o: 'bind', device: '/srv/bound' } } },
      },
      'compose.override.yaml': { services: { app: { environment: { OWN: 'own' } } } },
    },
    prepare: 'mkdir /srv/bound',
    undone: ['/own/f'],
    inPlace: ['/app/modules/f', '/app/f', '/bound/f'],
    check: ['echo $OWN', 'own'],
  },
];

/** It is not protected, and has only a backup. */
const unconverted: Shape = {
  name: 'vault',
  files: {
    'compose.yaml': {
      services: { app: app({ image: 'lab-content', volumes: ['./vw-data:/vw', 'icons:/icons'] }) },
      volumes: { icons: {} },
    },
  },
  undone: [],
  inPlace: ['/vw/f', '/icons/f', '/data/f'],
};

const write = (application: Application, files: readonly string[], text: string) =>
  application.inside('app', files.map((file) => `echo ${text} >${file}`).join('; '));

async function expectData(
  application: Application,
  { inPlace, undone }: Shape,
  expected: { undone: string; inPlace: string },
) {
  const read = await application.inside(
    'app',
    `echo $VERSION; for file in ${[...undone, ...inPlace].join(' ')}; do echo $file $(cat $file); done`,
  );
  expect(read.split('\n'), application.directory).toEqual([
    '1',
    ...undone.map((file) => `${file} ${expected.undone}`),
    ...inPlace.map((file) => `${file} ${expected.inPlace}`),
  ]);
}

async function start(host: LabHost, shape: Shape): Promise<Application> {
  const application = new Application(host, shape.name);
  await application.write({ ...shape.files, '.env': 'VERSION=1\n' });
  await application.run(
    `${shape.prepare ?? ':'}; DOCKER_BUILDKIT=0 docker compose ${shape.compose ?? ''} up -d`,
  );
  await write(application, [...shape.undone, ...shape.inPlace], 'old');
  return application;
}

it('protects, rolls back and restores projects of many shapes', { timeout: 1_800_000 }, async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const [host, fresh] = await Promise.all([applicationHost('old'), applicationHost('new')]);
  const repository = `${fresh.dir}/repository`;
  await execOk('mkdir', [repository]);
  const addRepository = `echo password-of-the-test | docker openebs backup repo add nas ${repository} --password-file -`;
  for (const shape of shapes) {
    const { compose = '', inPlace, name, undone } = shape;
    const application = await start(host, shape);
    await application.run(agreeing(`docker openebs project protect ${name}`));
    await expectData(application, shape, { undone: 'old', inPlace: 'old' });
    await application.run(`sed -i s/VERSION=1/VERSION=2/ .env; docker compose ${compose} up -d`);
    await write(application, [...undone, ...inPlace], 'new');
    await application.run(`docker openebs snapshot rollback -p ${name} --yes`);
    await expectData(application, shape, { undone: 'old', inPlace: 'new' });
  }
  const vault = await start(host, unconverted);
  await write(vault, unconverted.inPlace, 'new');
  await vault.run(`${addRepository} --create`);
  for (const { name } of [...shapes, unconverted])
    await vault.run(`docker openebs backup create --project ${name}`);
  expect(await vault.run('docker openebs status')).toContain('All is well');
  await vault.run('docker openebs backup verify --project drill');
  // The schedule waits for five minutes after the last update.
  const isScheduled = async () => {
    // The inspection says why a snapshot was skipped.
    const { stdout } = await vault.try(
      'docker openebs snapshot ls -p photos; docker openebs project inspect photos',
    );
    expect(stdout).toContain('scheduled-');
    return true;
  };
  await waitFor('the schedule has taken a snapshot', isScheduled, { timeoutMs: 480_000, everyMs: 15_000 });
  await host.powerOff();

  const printed = await new Application(fresh, 'admin').run(
    `${addRepository}; docker openebs backup restore --all --yes`,
  );

  for (const shape of [...shapes, unconverted]) {
    const application = new Application(fresh, shape.name);
    const [, command = 'false'] = new RegExp(`to start project ${shape.name}: (.*)`).exec(printed) ?? [];
    await application.run(`export DOCKER_BUILDKIT=0; ${command}`);
    await expectData(application, shape, { undone: 'old', inPlace: 'new' });
    if (shape.check) expect(await application.inside('app', shape.check[0])).toBe(shape.check[1]);
  }
  expect(await fresh.ok('ps', '--format', '{{.Names}}')).toContain('drill-extra-1');
  expect(await new Application(fresh, 'photos').run('docker openebs project protect photos')).toContain(
    'is protected already',
  );
});
