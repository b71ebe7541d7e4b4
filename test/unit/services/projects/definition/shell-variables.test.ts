/** Which variables Compose had only from a shell. */
import { expect, it } from 'vitest';
import type { ContainerSpec } from '../../../../../src/docker/shapes.js';
import { readProjectFiles } from '../../../../../src/services/projects/definition/reader.js';
import { variablesFromShell } from '../../../../../src/services/projects/definition/shell-variables.js';
import { FakeDisk } from '../../../../fakes/user-disk.js';
import { parser } from '../../../../fakes/services/projects/parser.js';
import { ctx } from '../../../../fakes/volume-host.js';

function find(service: object, spec: ContainerSpec, envFile = ''): Promise<string[]> {
  return findIn({ 'compose.yaml': JSON.stringify({ services: { app: service } }), '.env': envFile }, spec);
}

async function findIn(files: Record<string, string>, spec: ContainerSpec): Promise<string[]> {
  const disk = new FakeDisk(
    new Map(Object.entries(files).map(([name, text]) => [`/srv/shop/${name}`, text])),
  );
  const named = ['compose.yaml', 'override.yaml'].filter((name) => name in files);
  const source = { directory: '/srv/shop', files: named.map((name) => `/srv/shop/${name}`), envFiles: [] };
  const read = await readProjectFiles(ctx, { userDisk: disk, parser }, { source, mounted: [], more: [] }, []);
  const image = { reference: spec.Image ?? 'shop', id: 'sha256:1' };
  const app = { id: '1', name: 'app', service: 'app', image, wasRunning: true, spec, copiedFiles: [] };
  return variablesFromShell([app], read).map(({ name }) => name);
}

const withBind = (bind: string): ContainerSpec => ({ HostConfig: { Binds: [bind] } });

it.each<[string, object, ContainerSpec, ContainerSpec]>([
  ['a default', { environment: ['A=${X:-none}'] }, { Env: ['A=secret'] }, { Env: ['A=none'] }],
  ['a name in a list', { environment: ['X'] }, { Env: ['X=secret'] }, { Env: ['X'] }],
  ['a name in a mapping', { environment: { X: null } }, { Env: ['X=secret'] }, { Env: ['X'] }],
  ['a mixed text', { environment: ['A=$SET:$X@db'] }, { Env: ['A=me:key@db'] }, { Env: ['A=me:@db'] }],
  ['an image', { image: 'shop:${X:-latest}' }, { Image: 'shop:2' }, { Image: 'shop:latest' }],
  ['a label', { labels: ['host=$X'] }, { Labels: { host: 'shop' } }, { Labels: { host: '' } }],
  [
    'a relative path',
    { volumes: ['${X:-./data}:/data'] },
    withBind('/mnt/data:/data'),
    withBind('/srv/shop/data:/data'),
  ],
  ['a path without a default', { volumes: ['$X/db:/db/'] }, withBind('/mnt/db:/db'), withBind('/db:/db')],
  [
    'a path in the long syntax',
    { volumes: [{ type: 'bind', source: '${X:-~/photos/}', target: '/data' }] },
    withBind('/mnt/library:/data'),
    withBind('/home/ada/photos:/data'),
  ],
])('knows a value of a shell in %s', async (_name, service, withValue, without) => {
  expect(await find(service, withValue, 'SET=me')).toEqual(['X']);
  expect(await find(service, without, 'SET=me')).toEqual([]);
  expect(await find(service, withValue, 'SET=me\nX=any')).toEqual([]);
});

it('knows that a shell has set each required variable', async () => {
  const service = { ports: ['${PORT:?}:80'], command: '${MODE?choose one} $OPTIONAL' };
  expect(await find(service, {})).toEqual(['PORT', 'MODE']);
  expect(await find(service, {}, 'PORT=80')).toEqual(['MODE']);
});

it.each<[string, Record<string, string>]>([
  [
    'defaults in defaults',
    { 'compose.yaml': 'services: { app: { environment: ["A=${X:-${Y:-${Z:-a}}}"] } }' },
  ],
  [
    'an empty variable',
    { 'compose.yaml': 'services: { app: { environment: ["A=${T:+s}${X:-a}"] } }', '.env': 'T=' },
  ],
  ['a comment', { 'compose.yaml': 'services: { app: { command: $X } } # or ${X:?}' }],
  ['the default tag', { 'compose.yaml': 'services: { app: { image: "${X:-shop}" } }' }],
  [
    'the same name in an extended file',
    {
      'compose.yaml': 'services: { app: { extends: { file: base.yaml, service: other } } }',
      'base.yaml': 'services: { app: { environment: ["A=${X:-b}"] }, other: { environment: [A=a] } }',
    },
  ],
  [
    'a reset',
    {
      'compose.yaml': 'services: { app: { environment: ["A=${X:-b}"] } }',
      'override.yaml': 'services: { app: { environment: !reset [] } }',
    },
  ],
])('suspects no shell because of %s', async (_name, files) => {
  expect(await findIn(files, { Env: ['A=a'], Image: 'shop:latest' })).toEqual([]);
});

it.each(['EMPTY= \nX=secret', 'X: secret', '\uFEFFX=secret\r\n', 'export X="se\\"cret"'])(
  'reads the env file %j',
  async (text) => {
    expect(await find({ environment: ['A=${X:-none}'] }, { Env: ['A=se"cret'] }, text)).toEqual([]);
  },
);
