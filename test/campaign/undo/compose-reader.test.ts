/** The reader of Compose files finds what `docker compose config` finds. It needs no engine. */
import { execFile } from 'node:child_process';
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { readProjectFiles } from '../../../src/services/projects/definition/reader.js';
import { parser } from '../../fakes/services/projects/parser.js';
import { FakeDisk } from '../../fakes/user-disk.js';
import { ctx } from '../../fakes/volume-host.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';

/** As `config --format json` prints it. */
interface Service {
  readonly build?: { readonly context: string; readonly additional_contexts?: Record<string, string> };
  readonly env_file?: readonly { readonly path: string }[];
  readonly volumes?: readonly { readonly source: string; readonly target: string }[];
}

type Files = Readonly<Record<string, string>>;

const web = (body: string) => `services:\n  web: { image: web, ${body} }\n`;
const mounting = (env: string): Files => ({
  'compose.yaml': web('volumes: [{ type: bind, source: "./x${D}", target: /d }]'),
  '.env': env,
});
const BASE = `${web('env_file: dev.env, volumes: [./dev:/d], build: ./app')}  dbg: { image: dbg, volumes: [./dbg:/d] }\n`;

const cases: [string, Files][] = [
  [
    'the name of the project',
    { 'compose.yaml': web('env_file: "${COMPOSE_PROJECT_NAME}.env"'), 'shop.env': '' },
  ],
  ['nested defaults', { 'compose.yaml': web('env_file: "${A:-${B:-${C:-a}}}.env"'), 'a.env': '' }],
  [
    'two variables with defaults',
    { 'compose.yaml': web('env_file: "${A:-a}${B-${C:+x}b}.env"'), 'ab.env': '' },
  ],
  [
    'a second document',
    {
      'compose.yaml': `${web('volumes: [./a:/a]')}---\n${web('env_file: b.env, volumes: [./b:/b]')}`,
      'b.env': '',
    },
  ],
  ['a tag in a second document', { 'compose.yaml': `${BASE}---\n${web('env_file: !reset []')}` }],
  [
    '!override',
    {
      'compose.yaml': BASE,
      'prod.yaml': web('env_file: !override [prod.env], volumes: !override [./p:/p]'),
      'prod.env': '',
    },
  ],
  [
    '!reset',
    {
      'compose.yaml': BASE,
      'prod.yaml': `${web('env_file: !reset [], volumes: !reset [], build: !reset null')}  dbg: !reset null\n`,
    },
  ],
  [
    'a build without a context in a later file',
    { 'compose.yaml': web('build: ./app'), 'prod.yaml': web('build: { target: prod }') },
  ],
  [
    'another context in a later file',
    { 'compose.yaml': web('build: ./app'), 'prod.yaml': web('build: ./next') },
  ],
  ['a build without a context', { 'compose.yaml': web('build: { target: prod }') }],
  ['more contexts', { 'compose.yaml': web('build: { context: ./app, additional_contexts: [lib=./lib] }') }],
  ['a # in a value', mounting('D=c#sharp # comment\n')],
  ['backticks', mounting('A=`x\nD=d\nB=y`\n')],
  ['an escaped quote', mounting("D='Let\\'s $go'\n")],
  ['double quotes', mounting('A=a\nD="\\"$A\\$A" # comment\n')],
  ['a value with several lines', mounting('D=d\nA="x\nD=y\n"\n')],
  ['export with a colon', mounting('export D: d\n')],
  ['a name that is set again after its use', mounting('A=a\nD=$A$B\nA=b\nB=c\n')],
  ['blanks, CRLF and a byte order mark', mounting('\uFEFFA=\r\n  D = d  \r\n# D=e\r\n')],
];

describe.skipIf(whyNoConda !== null)('the reader agrees with Compose', () => {
  it.for(cases)('about %s', async ([, files]) => {
    const parent = realpathSync(mkdtempSync(join(tmpdir(), 'compose-')));
    onTestFinished(() => {
      rmSync(parent, { recursive: true });
    });
    const directory = join(parent, 'shop');
    await mkdir(directory);
    const texts = new Map(Object.entries(files).map(([name, text]) => [join(directory, name), text]));
    for (const [file, text] of texts) writeFileSync(file, text);
    const source = {
      directory,
      files: [...texts.keys()].filter((file) => file.endsWith('.yaml')),
      envFiles: [],
    };

    const words = [
      ...source.files.flatMap((file) => ['-f', file]),
      'config',
      '--no-env-resolution',
      '--format',
      'json',
    ];
    const { stdout } = await promisify(execFile)(await condaProgram('docker-compose', '5.5.1'), words, {
      env: { HOME: parent },
    });
    // Its output is a Compose file again.
    const config = JSON.parse(stdout.replaceAll('$$', '$')) as { services: Record<string, Service> };
    const services = Object.entries(config.services);

    const read = await readProjectFiles(
      ctx,
      { userDisk: new FakeDisk(texts), parser },
      { source, mounted: [], more: [] },
    );
    const { buildContexts = [], lacking, mounts = [], services: found = [], unparsed } = read.contents ?? {};
    const saved = read.files.filter(({ copy, path }) => copy !== null && /\w\.env$/.test(path));
    expect([lacking, unparsed]).toEqual([[], []]);
    expect(new Set(found.map(({ name }) => name))).toEqual(new Set(Object.keys(config.services)));
    expect(new Set(saved.map(({ path }) => path))).toEqual(
      new Set(services.flatMap(([, { env_file = [] }]) => env_file.map(({ path }) => path))),
    );
    expect(new Set(mounts.map((one) => [one.service, one.source, one.target].join()))).toEqual(
      new Set(
        services.flatMap(([name, { volumes = [] }]) =>
          volumes.map((one) => [name, one.source, one.target].join()),
        ),
      ),
    );
    expect(new Set(buildContexts)).toEqual(
      new Set(
        services.flatMap(([, { build }]) =>
          build ? [build.context, ...Object.values(build.additional_contexts ?? {})] : [],
        ),
      ),
    );
  });
});
