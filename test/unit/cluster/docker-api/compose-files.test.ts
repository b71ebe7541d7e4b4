/**
 * One host for all services of a new project. With real Compose: test/campaign/cluster-api/one-engine.test.ts
 */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { forecastFor } from '../../../../src/cluster/docker-api/compose-files.js';
import { HostFiles } from '../../../../src/docker/host-files.js';
import { type Ask, startClusterSocket } from '../../../fakes/cluster-socket.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';

let cluster: EngineCluster;
let ask: Ask;
let one: FakeHost;
let two: FakeHost;

beforeEach(async () => {
  cluster = await startEngineCluster('one', 'two');
  [one, two] = cluster.hosts as [FakeHost, FakeHost];
  ask = await startClusterSocket(cluster);
});

afterEach(() => {
  cluster.close();
});

const project = { 'com.docker.compose.project': 'blog' };
const FIRST = 'services:\n  db: { volumes: ["db:/data"] }\n';
const VOLUMES = '\nvolumes: { db: { external: true }, old: { external: true } }\n';

/**
 * Creates the network and the first container, whose volume is on host two. Returns its host, or else the
 * error.
 */
async function begin(...files: string[]): Promise<string> {
  const names = files.map((_text, index) => `/blog/${String(index)}.yml`);
  for (const [index, name] of names.entries()) one.files[name] = files[index]!;
  const Labels = {
    ...project,
    'com.docker.compose.service': 'db',
    'com.docker.compose.config-hash': '1',
    'com.docker.compose.project.working_dir': '/blog',
    'com.docker.compose.project.config_files': names.join(',') || '/on/a/laptop.yml',
  };
  await ask('POST', '/networks/create', { Name: 'blog_default', Labels: project });
  const spec = { Labels, ImageID: 'gone', HostConfig: { Binds: ['db:/data'], NetworkMode: 'blog_default' } };
  const { Id, message } = (await ask('POST', '/containers/create', spec)).body as {
    Id?: string;
    message: string;
  };
  return Id?.replace(/\d+$/, '') ?? message;
}

const withWeb = (web: string, rest = '') => `${FIRST}  web: ${web}${VOLUMES}${rest}`;

describe('a project with a volume on another host', () => {
  it.each([
    ['a file', '{ volumes: ["./app.conf:/etc/app.conf:ro"] }', ''],
    ['a directory in the long form', '{ volumes: [{ type: bind, source: conf, target: /conf }] }', ''],
    ['a directory from an anchor', '\n    x-base: &base { volumes: [/srv:/srv] }\n    <<: *base', ''],
    ['a path with a variable', '{ volumes: ["${CONF:-./conf}:/conf"] }', ''],
    [
      'a variable, and a label for the scheduler',
      '{ labels: [openebs.strategy=spread], volumes: ["$CONF:/conf"] }',
      '',
    ],
    ['a path in the home directory', '{ volumes: ["~/conf:/conf"] }', ''],
    ['a secret', '{ secrets: [key] }', 'secrets: { key: { file: ./key } }'],
    ['a config', '{ configs: [{ source: app }] }', 'configs: { app: { file: ./app.conf } }'],
    ['a device', '{ devices: ["/dev/ttyUSB0:/dev/ttyUSB0"] }', ''],
    ['a graphics card', '{ gpus: all }', ''],
    ['a local volume of this host', '{ volumes: ["old:/old"] }', ''],
    [
      'a network of this host',
      '{ networks: [outer] }',
      'networks: { outer: { external: true, name: proxy } }',
    ],
    ['a label for this host', '{ labels: [openebs.node=one] }', ''],
    ['a directory, in a profile', '{ profiles: [tools], volumes: ["./:/src"] }', ''],
    ['a base in another file', '{ extends: { file: base.yml, service: web } }', ''],
    ['a tag of Compose', '{ volumes: !override [] }', ''],
    ['nothing, beside an included file', '{}', 'include: [more.yml]'],
  ])('begins on this host if a later service has %s', async (_what, web, rest) => {
    one.objects.volumes.push({ Id: 'v', Name: 'old', Driver: 'local' });
    one.objects.networks.push({ Id: 'n', Name: 'proxy' });
    expect(await begin(withWeb(web, rest))).toBe('one');
  });

  it('begins on this host if another file adds a directory', async () => {
    expect(await begin(withWeb('{}'), 'services: { web: { volumes: ["./src:/src"] } }')).toBe('one');
  });

  it('begins on this host if its files cannot be read', async () => {
    expect(await begin()).toBe('one');
  });

  it('goes to its data if no service needs this host, and the container that has read the files is gone', async () => {
    const web = '{ image: "web:${TAG}", volumes: [/cache, "/etc/localtime:/etc/localtime:ro", "./a:/a"] }';
    expect(await begin(withWeb(web), 'services: { web: { volumes: ["db:/a"] } }')).toBe('two');
    expect(one.objects).toMatchObject({ containers: [], networks: [] });
  });
});

it.each([
  [
    'lacks a file',
    '{ labels: { openebs.node: two }, volumes: ["./app.conf:/conf"] }',
    /has the file \/blog\/app.conf/,
  ],
  [
    'is not that of another service',
    '{ labels: [openebs.node=one] }\n  more: { labels: [openebs.node=two] }',
    /no host can run/,
  ],
])('nothing of a project is created if the host that a label names %s', async (_what, web, error) => {
  one.files['/blog/app.conf'] = 'text';
  expect(await begin(withWeb(web))).toMatch(error);
  for (const { objects } of [one, two]) expect(objects).toMatchObject({ containers: [], networks: [] });
});

it('a project that was taken down returns to the host with the directory of a later service', async () => {
  const Labels = { ...project, 'com.docker.compose.service': 'web', 'com.docker.compose.config-hash': '1' };
  const web = { Labels, ImageID: 'gone', HostConfig: { Binds: ['/blog/uploads:/uploads'] } };
  two.objects.containers.push({ Id: 'abc', Name: 'blog-web-1', ...web });
  await ask('DELETE', '/containers/abc');
  expect(await begin(withWeb('{ volumes: ["./uploads:/uploads"] }'))).toBe('two');
});

it('a project on another host gets no container if a later service needs a file that is only here', async () => {
  two.objects.volumes.push({ Id: 'v', Name: 'blog_cache', Driver: 'local', Labels: project });
  one.files['/blog/app.conf'] = 'text';
  const file = withWeb('{ volumes: ["./app.conf:/conf"] }');
  expect(await begin(file)).toMatch(/has the file \/blog\/app.conf/);
  expect(two.objects.containers).toEqual([]);
  two.files['/blog/app.conf'] = 'text';
  expect(await begin(file)).toBe('two');
});

it.each([
  ['/blog', 'a.yml,prod/a.yml', ['main', 'prod']],
  ['/blog/prod', './prod/a.yml,./a.yml', ['prod', 'main']],
  // With --project-directory.
  ['/blog', 'prod/a.yml', []],
  ['/blog', '../a.yml,a.yml', []],
])(
  'Compose 1 with the project in %s and the files %s has the services %j',
  async (directory, names, services) => {
    one.files['/blog/a.yml'] = 'services: { main: {} }';
    one.files['/blog/prod/a.yml'] = 'services: { prod: {} }';
    const Labels = {
      'com.docker.compose.project.working_dir': directory,
      'com.docker.compose.project.config_files': names,
    };
    expect(
      await forecastFor(
        cluster.ctx,
        new HostFiles(cluster.proxy.engineOf(cluster.ctx, cluster.proxy.own()), 'helper'),
        { Labels },
      ),
    ).toMatchObject({
      specs: services.map((service) => ({ Labels: { 'com.docker.compose.service': service } })),
      isUncertain: services.length === 0,
    });
  },
);
