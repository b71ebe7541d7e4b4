/** Which files belong to a project. */
import { expect, it } from 'vitest';
import type { SavedFile } from '../../../../../src/dataplane/user-files/shapes.js';
import type { Parser } from '../../../../../src/services/projects/definition/parser.js';
import { readProjectFiles } from '../../../../../src/services/projects/definition/reader.js';
import {
  interpolate,
  variablesOfEnvFile,
} from '../../../../../src/services/projects/definition/variables.js';
import { FakeDisk } from '../../../../fakes/user-disk.js';
import { parser } from '../../../../fakes/services/projects/parser.js';
import { ctx } from '../../../../fakes/volume-host.js';

const source = { directory: '/home/ada/shop', files: ['/home/ada/shop/compose.yaml'], envFiles: [] };
const absolute = (name: string) => new URL(name, `file://${source.directory}/`).pathname;

async function read(
  files: Record<string, string>,
  mounted: string[] = [],
  earlier: readonly SavedFile[] = [],
) {
  const disk = new FakeDisk(new Map(Object.entries(files).map(([name, text]) => [absolute(name), text])));
  const found = await readProjectFiles(
    ctx,
    { userDisk: disk, parser },
    { source, mounted: mounted.map(absolute), more: [] },
    earlier,
  );
  return { ...found, kept: found.files.filter(({ copy }) => copy !== null).map(({ path }) => path) };
}

it('finds all that a project includes, extends and names', async () => {
  const files = {
    'compose.yaml': `
      include:
        - db/compose.yaml
        - { path: [mail/a.yaml, mail/b.yaml], project_directory: mail/root, env_file: mail.env }
      services:
        web:
          extends: { file: ../common/base.yaml, service: web }
          env_file: ['env/\${STAGE}.env', { path: optional.env, required: false }]
          build: { context: ./proxy, dockerfile: ../Dockerfile.proxy }
          profiles: [front]
        worker: { build: 'https://example.com/worker.git', label_file: labels }
      secrets: { key: { file: ~/keys/shop } }
      configs: { site: { file: '\${SITE:-site.conf}' } }`,
    '.env': 'KIND=prod\nSTAGE=${KIND}-1',
    'db/compose.yaml': 'services: { db: { env_file: "${NAME}.env" } }',
    'db/.env': 'NAME=postgres',
    'db/postgres.env': '',
    'mail/a.yaml': 'services: { mail: { env_file: a.env } }',
    'mail/b.yaml': '',
    'mail/root/a.env': '',
    'mail.env': '',
    '../common/base.yaml': 'services: { web: { env_file: base.env } }',
    '../common/base.env': '',
    'env/prod-1.env': '',
    'Dockerfile.proxy': '',
    labels: '',
    '../keys/shop': '',
    'site.conf': '',
  };
  const { contents, kept } = await read({ ...files, 'notes.txt': '' });
  expect(kept.toSorted()).toEqual(Object.keys(files).map(absolute).toSorted());
  expect(contents).toMatchObject({ buildContexts: [absolute('proxy')], lacking: [], unsetVariables: [] });
  expect(contents?.services).toContainEqual({
    name: 'web',
    profiles: ['front'],
    buildContext: absolute('proxy'),
  });
});

it('lacks a missing env file only if Compose needs it', async () => {
  const compose = `
    services:
      web: { env_file: [gone.env, { path: optional.env, required: false }], extends: { file: base.yaml, service: a } }
      tool: { env_file: tool.env, profiles: [tools] }`;
  const base = 'services: { a: {}, unused: { env_file: unused.env } }';
  const { contents } = await read({ 'compose.yaml': compose, 'base.yaml': base });
  expect(contents?.lacking).toEqual([{ path: absolute('gone.env'), reason: 'it was not found' }]);
});

it('names what it cannot keep, and the variables that only a shell can have set', async () => {
  const compose = `
    include: [gone.yaml]
    services: { web: { env_file: ['$SECRETS/web.env', large.env], environment: { A: '\${PASSWORD}', B: '$$literal' } } }
    # $COMMENT`;
  const { contents } = await read({ 'compose.yaml': compose, 'large.env': 'x'.repeat(2 ** 21) });
  expect(contents?.lacking.map(({ path }) => path).toSorted()).toEqual([
    '$SECRETS/web.env',
    absolute('gone.yaml'),
    absolute('large.env'),
  ]);
  expect(contents?.unsetVariables).toEqual(['SECRETS', 'PASSWORD']);
});

it('takes no URL for a lacking file, because it can have a token', async () => {
  const compose = `
    include: ['https://bob:hunter2@git.example/base.git#$BRANCH']
    services: { web: { build: '\${SCHEME}://hunter2@git.example/web.git' } }`;
  expect((await read({ 'compose.yaml': compose })).contents?.lacking).toEqual([]);
});

it('keeps small read-only mounts, and leaves large ones to the backup', async () => {
  const files = {
    'compose.yaml': '',
    'conf.d/a': 'a',
    '/srv/certs/x.pem': 'pem',
    'html/film': 'x'.repeat(2 ** 20 + 1),
  };
  const found = await read(files, ['conf.d', '/srv/certs/x.pem', 'html']);
  expect(found.files.filter(({ mount }) => mount).map(({ path }) => path)).toEqual([
    absolute('conf.d/a'),
    '/srv/certs/x.pem',
  ]);
});

it('outlives a deleted directory, but not an override file that the user has removed', async () => {
  const files = { 'compose.yaml': 'include: [db.yaml]', 'db.yaml': '', '.env': 'A=1', 'conf.d/a': 'a' };
  const before = await read({ ...files, 'compose.override.yaml': '' }, ['conf.d']);
  const after = await read({}, ['conf.d'], before.files);
  expect(after.kept.toSorted()).toEqual(Object.keys(files).map(absolute).toSorted());
  expect(after.contents).toMatchObject({
    lacking: [],
    deleted: ['.env', 'compose.yaml', 'db.yaml', 'conf.d'].map(absolute),
  });
});

it('ends with files that include each other, and with an alias that contains itself', async () => {
  const { kept } = await read({
    'compose.yaml': 'include: [a.yaml, b.yaml]',
    'a.yaml': 'include: [compose.yaml]',
    'b.yaml': 'x: &x [*x]',
  });
  expect(kept).toHaveLength(3);
});

const many = (count: number, textOf: (index: string, next: string) => string, separator = '\n') =>
  Array.from({ length: count }, (_, index) => textOf(String(index), String(index + 1))).join(separator);

it('resolves variables that all name each other, once each', async () => {
  const all = many(60, (other) => `\${V${other}}`, '');
  const { contents } = await read({ 'compose.yaml': '', 'stack.env': many(60, (one) => `V${one}=${all}`) });
  expect(contents?.setVariables).toContain('V59');
  expect(contents?.unparsed).toEqual([]);
});

it('lets a later env file use and override the variables of an earlier one', async () => {
  const { kept } = await read({
    'compose.yaml': 'services: { web: { env_file: $NAME.env } }',
    '.env': 'NAME=a',
    'stack.env': 'NAME=${NAME}b',
    'ab.env': '',
  });
  expect(kept).toContain(absolute('ab.env'));
});

it.each<[string, string, string]>([
  ['variables that double', '.env', `V0=x\n${many(60, (one, next) => `V${next}=$V${one}$V${one}`)}`],
  ['many large variables', '.env', `A=${'x'.repeat(50_000)}\n${many(20, (one) => `V${one}=$A`)}`],
  ['many variables', '.env', many(4001, (one) => `V${one}=`)],
  [
    'aliases that multiply',
    'bad.yaml',
    `a0: &a0 [x]\n${many(30, (one, next) => `a${next}: &a${next} [*a${one}, *a${one}]`)}`,
  ],
  ['many files', 'bad.yaml', `services: { a: { env_file: [${many(501, (one) => `${one}.env`, ',')}] } }`],
  ['many includes of one file', 'bad.yaml', `include: [${many(501, () => 'good.yaml', ',')}]`],
  [
    'many services that extend one with many mounts',
    'bad.yaml',
    `services:\n  base: { volumes: [${many(70, (one) => `/m${one}`, ',')}] }\n${many(70, (one) => `  s${one}: { extends: base }`)}`,
  ],
])('names a file with %s, keeps it, and reads the others', async (_what, name, text) => {
  const { contents, kept } = await read({
    'compose.yaml': 'include: [good.yaml, bad.yaml]',
    'good.yaml': 'services: { web: { env_file: web.env } }',
    'web.env': '',
    [name]: text,
  });
  expect(contents?.unparsed?.map(({ path }) => path)).toEqual([absolute(name)]);
  expect(kept).toEqual(expect.arrayContaining([absolute(name), absolute('web.env')]));
});

it('names a file that is no valid YAML, although Compose accepts it', async () => {
  const compose = 'services:\n  web:\n    command: [sh, -c,\n    "sleep 9"]\n    env_file: app.env\n';
  const { contents } = await read({ 'compose.yaml': compose, 'app.env': '' });
  const reason = expect.stringContaining('near line 4') as string;
  expect(contents?.unparsed).toEqual([{ path: absolute('compose.yaml'), reason }]);
});

it('parses no further file once the files of a project have used up their time', async () => {
  const texts = { 'compose.yaml': 'include: [a.yaml, b.yaml]', 'a.yaml': '', 'b.yaml': '' };
  const disk = new FakeDisk(new Map(Object.entries(texts).map(([name, text]) => [absolute(name), text])));
  const slow: Parser = {
    call(caller, name, args, meter) {
      meter!.usedMs += 6000;
      return parser.call(caller, name, args);
    },
  };
  const { contents } = await readProjectFiles(
    ctx,
    { userDisk: disk, parser: slow },
    { source, mounted: [], more: [] },
  );
  expect(contents?.unparsed?.map(({ path }) => path)).toEqual([absolute('b.yaml')]);
});

it('finds the secrets and configs that Compose copies, also if another file defines them', async () => {
  const { contents } = await read({
    'compose.yaml': `
      include: [sources.yaml]
      services: { web: { secrets: [key, mounted] }, db: { configs: [{ source: key, target: db.conf }] } }`,
    'sources.yaml':
      'secrets: { key: { environment: KEY }, mounted: { file: x } }\nconfigs: { key: { content: x } }',
  });
  expect(contents?.copiedPaths).toEqual([
    { service: 'web', path: '/run/secrets/key' },
    { service: 'db', path: '/db.conf' },
  ]);
});

it('finds the logins that Compose copies for use_api_socket', async () => {
  const { contents } = await read({
    'compose.yaml': 'services: { ci: { use_api_socket: true }, web: { use_api_socket: false } }',
  });
  expect(contents?.copiedPaths).toEqual([{ service: 'ci', path: '/run/secrets/docker/config.json' }]);
});

it.each([
  ['$A ${A} $$A', 'a a $A'],
  ['${EMPTY:-x} ${EMPTY-x} ${UNSET-x} ${A:-x}', 'x  x a'],
  ['${A:+x}${EMPTY:+x}${UNSET:-${A}/b}', 'xa/b'],
  ['${A:?must be set} ${LOOP}', 'a '],
])('interpolates %s', (text, expected) => {
  const outer = new Map([['A', 'a']]);
  const variables = new Map([
    ...outer,
    ...variablesOfEnvFile('A=other\nEMPTY=\nLOOP=$LOOP', outer, new Map()),
  ]);
  expect(interpolate(text, variables, () => undefined)).toBe(expected);
});
