/**
 * Traefik labels for tests: one example of each label, and random containers with valid and hostile labels.
 */
import type { Random } from './random.js';
import { type Field, traefikTable } from './traefik-check.js';

type Labels = Record<string, string>;
type Example = [label: string, value: string, since: string];

const byKind = { text: 'abc', boolean: 'true', integer: '2', duration: '10s', texts: 'one,two' };

/** Values that mean something to Traefik, by the end of the label. The first match counts. */
const meaningful: [RegExp, string][] = [
  [/tcp\..*\.rule$/, 'HostSNI(`*`)'],
  [/\.rule$/, 'Host(`a.example`)'],
  [/rulesyntax$/, 'v3'],
  [/entrypoints$/, 'web'],
  [/\.middlewares$/, 'auth@file'],
  [/\.service$/, 'other@file'],
  [/\.(options|serverstransport)$/, 'default@file'],
  [/\.(main|domain|hostname|sslhost)$/, 'a.example'],
  [/domains?(\[0\])?\.sans$/, '*.a.example,b.example'],
  [/\.port$/, '80'],
  [/\.scheme$/, 'https'],
  [/\.(url|address|authsigninurl)$/, 'http://127.0.0.1:1'],
  [/\.(path|prefix|prefixes|query)$/, '/a'],
  [/\.(sourcerange|excludedips)$/, '10.0.0.0/8,192.0.2.1'],
  [/\.(status|rejectstatuscode|responsecode|418)$/, '404'],
  [/basicauth\.users$/, 'a:$apr1$x,b:$apr1$y'],
  [/digestauth\.users$/, 'a:realm:0123'],
  [/\.(retry)?expression$/, 'ResponseCodeRatio(500, 600, 0, 600) > 0.5'],
  [/\.(encodings|defaultencoding)$/, 'gzip'],
  [/contenttypes$/, 'text/html,text/css'],
  [/\.strategy$/, 'wrr'],
  [/\.mode$/, 'http'],
  [/\.method$/, 'GET'],
  [/\.samesite$/, 'lax'],
  [/\.traceverbosity$/, 'minimal'],
  [/\.endpoints$/, '127.0.0.1:6379'],
];

/** What labels have instead of the file's list `servers`. */
const serverLabels: Record<string, Example[]> = {
  http: [
    ['port', '80', '3.0'],
    ['scheme', 'https', '3.0'],
    ['weight', '2', '3.0'],
    ['url', 'http://127.0.0.1:1', '3.4'],
    ['preservepath', 'true', '3.4'],
  ],
  tcp: [
    ['port', '80', '3.0'],
    ['tls', 'true', '3.0'],
  ],
  udp: [['port', '53', '3.0']],
};

function* examplesOf(field: Field, label: string): Generator<Example> {
  if (field.isSwitch) yield [label, 'true', field.since];
  if (label.endsWith('.servers'))
    for (const [name, ...rest] of serverLabels[label.split('.')[1]!]!)
      yield [`${label.slice(0, -1)}.${name}`, ...rest];
  else if (field.kind === 'object')
    for (const [name, one] of field.fields) yield* examplesOf(one, `${label}.${name}`);
  else yield* examplesOfValue(field, label);
}

function* examplesOfValue(field: Field, label: string): Generator<Example> {
  if (field.kind === 'list') yield* examplesOf(field.item!, `${label}[0]`);
  else if (field.kind === 'map') yield* examplesOf(field.item!, `${label}.${keyOf(label)}`);
  else if (field.kind === 'anything') yield [`${label}.option`, 'abc', field.since];
  else if (field.kind !== 'object')
    yield [label, meaningful.find(([end]) => end.test(label))?.[1] ?? byKind[field.kind], field.since];
}

function keyOf(map: string): string {
  if (map.endsWith('statusrewrites')) return '418';
  return map.endsWith('headers') ? 'X-Team' : 'one';
}

/**
 * One valid example of each label. Routers, services and middlewares are all named `one`, and references go
 * to `@file`. As at the Docker provider, a TCP router also needs its `rule`, or it is dropped.
 */
export function everyLabel(): Example[] {
  return [...examplesOf(traefikTable, 'traefik')];
}

const examples = everyLabel();
const names = ['web', 'api', 'db', 'auth', 'gz'];
const ports = ['80', '80', '80', '443', '443', '53', '8080'];
const references = [...names, ...names, 'auth@docker', 'web@docker', 'gz@file', 'api@internal'];

const chance = (random: Random, share: number) => random.next() < share;
const times = <T>(count: number, make: () => T) => Array.from({ length: count }, make);
const someReferences = (random: Random) =>
  times(1 + random.below(3), () => random.pick(references)).join(',');

/** Adds up to `most` examples from below `start`, for the item `name`. Leaves out what `addRoute` decides. */
function addOptions(random: Random, labels: Labels, [start, name]: [string, string], most: number): void {
  const from = examples.filter(
    ([label]) => label.startsWith(start) && !/\.(service|server\.(url|port))$/.test(label),
  );
  if (from.length === 0) return;
  for (const [label, value] of times(random.below(most + 1), () => random.pick(from)))
    labels[label.replace('.one.', `.${name}.`)] ??= value;
}

function addRoute(random: Random, labels: Labels, protocol: string, name: string): void {
  const router = `traefik.${protocol}.routers.${name}`;
  const service = random.pick([name, name, random.pick(names)]);
  labels[`traefik.${protocol}.services.${service}.loadbalancer.server.port`] =
    protocol === 'udp' ? '53' : random.pick(ports);
  labels[`${router}.service`] = random.pick([
    service,
    service,
    service,
    `${service}@docker`,
    random.pick(references),
  ]);
  if (protocol === 'http')
    labels[`${router}.rule`] = `Host(\`${random.pick([name, name, 'shop'])}.example\`)`;
  if (protocol === 'tcp') labels[`${router}.rule`] = 'HostSNI(`*`)';
  if (protocol !== 'udp' && chance(random, 0.4)) labels[`${router}.middlewares`] = someReferences(random);
  // Many services have no options, so that the same service of two containers can merge.
  if (chance(random, 0.5)) return;
  addOptions(random, labels, [`traefik.${protocol}.routers.`, name], 3);
  addOptions(random, labels, [`traefik.${protocol}.services.`, service], 3);
}

/** A middleware has one type, so all its labels begin alike. */
function addMiddleware(random: Random, labels: Labels, name: string): void {
  const own = `traefik.http.middlewares.${name}`;
  const [label, value] = random.pick(examples.filter(([one]) => one.includes('.middlewares.one.')));
  const ofOneType: Labels[] = [
    { [`${own}.compress`]: 'true' },
    { [`${own}.chain.middlewares`]: someReferences(random) },
    { [`${own}.errors.status`]: '500-599', [`${own}.errors.service`]: random.pick(references) },
    {
      [`${own}.plugin.p.list[0]`]: 'a',
      [`${own}.plugin.p.list[1]`]: 'b',
      [`${own}.plugin.p.deep.rules[0].Name`]: 'c',
    },
  ];
  if (chance(random, 0.5)) Object.assign(labels, random.pick(ofOneType));
  else {
    labels[label.replace('.one.', `.${name}.`)] = value;
    addOptions(random, labels, [`${label.split('.').slice(0, 5).join('.')}.`, name], 3);
  }
}

function validLabels(random: Random): Labels {
  const labels: Labels = {};
  const someNames = (count: number) => new Set(times(count, () => random.pick(names)));
  const routers = someNames(random.pick([0, 1, 1, 1, 1, 2, 3]));
  for (const name of routers)
    addRoute(random, labels, random.pick(['http', 'http', 'http', 'tcp', 'udp']), name);
  for (const name of someNames(random.below(3))) addMiddleware(random, labels, name);
  if (chance(random, 0.05)) addOptions(random, labels, ['traefik.tls.', 'default'], 3);
  // With one service, a router need not name it.
  if (routers.size > 1 || chance(random, 0.5)) return labels;
  return Object.fromEntries(
    Object.entries(labels).filter(([label]) => !/\.routers\.\w+\.service$/.test(label)),
  );
}

const oddTexts = [
  ...[
    '{{',
    '{{{',
    '{{ env `HOME` }}',
    '}}',
    '"',
    "'",
    '\\',
    '\\u007b',
    '\\ud83d',
    '#',
    ': ',
    ',',
    ' ',
    '*a',
    '$&',
  ],
  ...[
    '\0',
    '\t',
    '\n',
    '\x1b',
    '\x7f',
    '\x80',
    '\x85',
    '\x85--- ',
    '\x9f',
    '\u2028',
    '\u2029',
    '\ufeff',
    '\ufffe',
  ],
  ...['\uffff', '\ud83d', '😀', 'é', 'İ', '\u212a', '║', '║x', '║24║x', 'a║b'],
];
const oddNames = [
  ...['__proto__', 'constructor', 'prototype', 'toString', '<<', '~', 'null', '', '0', '8080', '[0]', 'a[0]'],
  ...['a@b', 'web@docker', 'web@file', '@', 'a/b', 'Web', 'WEB', 'default'],
  ...[
    'n'.repeat(1022),
    'n'.repeat(1023),
    'n'.repeat(5000),
    '{'.repeat(400),
    '\x7f'.repeat(200),
    '\x01'.repeat(200),
  ],
  '"'.repeat(600),
];
const oddValues = [
  ...[
    '',
    ' ',
    'yes',
    'tRUE',
    'T',
    'false',
    '0',
    'null',
    '[]',
    '{}',
    ',',
    'a,,b',
    ' a , b ',
    'v'.repeat(5000),
  ],
  ...['-1', '+1', '010', ' 1', '1\n', '0x10', '1_0', '1e3', '1.5', 'NaN', '٣', '65536', '9007199254740993'],
  ...['9223372036854775807', '9223372036854775808', '-9223372036854775809', '9'.repeat(30), '9'.repeat(400)],
  ...[
    '1d',
    '1m30',
    '1S',
    '1 s',
    's',
    '.s',
    '1.s',
    '.5s',
    '-1s',
    '1µs',
    '1h1h',
    '2562047h',
    '2562048h',
    '2562047h48m',
  ],
];
const oddIndexes = [
  '[1]',
  '[2]',
  '[10]',
  '[00]',
  '[-1]',
  '[]',
  '[x]',
  '[0][0]',
  '[4294967295]',
  '.0',
  '.[0]',
  '',
];
const pluginParts = [
  'a',
  'a',
  'A',
  'p',
  'b[0]',
  'b[1]',
  'b[3]',
  'b[0][0]',
  'b',
  '[0]',
  '0',
  '',
  '__proto__',
  '<<',
];
const ignoredLabels = [
  'http.services.web.weighted.services[0].name',
  'http.services.web.mirroring.service',
  'http.services.web.failover.service',
  'http.services.web.highestrandomweight.services[0].name',
  'http.services.web.loadbalancer.servers[0].url',
  'http.routers.web.parentrefs',
  'http.routers.web.defaultrule',
  'http.serverstransports.default.servername',
  'tcp.serverstransports.default.tls.servername',
  'tcp.services.db.loadbalancer.server.address',
  'tcp.services.db.weighted.services[0].name',
  'udp.services.db.weighted.services[0].name',
  'tls.certificates[0].certfile',
  'tls.options.default.minversion',
  'tls.stores.default.defaultcertificate.certfile',
  'tls.stores.other.defaultgeneratedcert.resolver',
  'docker.network',
  'https.x',
];

/** Changes one part of a label, but not the leading `traefik`. */
function changePart(random: Random, label: string, change: (part: string) => string): string {
  const parts = label.split('.');
  const index = 1 + random.below(parts.length - 1);
  return parts.with(index, change(parts[index]!)).join('.');
}

const oddName = (random: Random) => random.pick(random.pick([oddNames, oddTexts]));
const oddValue = (random: Random) => random.pick(random.pick([oddValues, oddTexts]));

/** Each returns labels to add, made from one label of the container or of the table. */
const attacks: ((random: Random, label: string, value: string) => Labels)[] = [
  (random, label) => ({ [label]: random.pick(oddValues) }),
  (random, label, value) => ({ [label]: random.pick(oddTexts) + value + random.pick(oddTexts) }),
  (random, label, value) => ({
    [changePart(random, label, (part) => random.pick([part.slice(1), `${part}s`]))]: value,
  }),
  (random, label, value) => ({
    [changePart(random, label, (part) => part.toUpperCase())]: random.pick([value, '1']),
  }),
  (random, label, value) => ({ [changePart(random, label, () => oddName(random))]: value }),
  (random, label, value) => ({ [label.split('.').with(3, oddName(random)).join('.')]: value }),
  (random, label, value) => ({
    [changePart(random, label, (part) => part + random.pick(oddIndexes))]: value,
  }),
  (random, label, value) => ({ [label]: value, [`${label}.${random.pick(['x', '0', ''])}`]: value }),
  (random, label, value) => ({
    [label]: value,
    [label.replace(/\.[^.]*$/, '')]: random.pick(['', 'true', 'false', 'x']),
  }),
  (random, label) => ({ [label.split('.', 2 + random.below(5)).join('.')]: random.pick(['', 'true', 'x']) }),
  (random) => ({ [`traefik.${random.pick(ignoredLabels)}`]: random.pick([...names, 'true']) }),
  (random) => ({
    [`traefik.http.routers.${random.pick(names)}.tls.domains${random.pick(oddIndexes)}.main`]: 'a.example',
  }),
  (random) => ({
    [`traefik.http.middlewares.h.headers.customRequestHeaders.${oddName(random)}`]: oddValue(random),
  }),
  (random) => ({
    [`traefik.http.middlewares.e.errors.statusRewrites.${oddName(random)}`]: random.pick(oddValues),
  }),
  (random) => ({
    'traefik.http.middlewares.web.ratelimit.redis.poolsize': random.pick(['-1', '9007199254740991']),
  }),
  (random) => ({ [`traefik.http.routers.web.${random.pick(['service', 'middlewares'])}`]: oddName(random) }),
  (random) => ({
    [random.pick(examples.filter(([, value]) => /^\d+s?$/.test(value)))[0]]: random.pick(oddValues),
  }),
  (random) => ({
    [`traefik.http.middlewares.p.plugin.p.${random.pick(['a', 'a.b', 'a[0]', 'a[0].b'])}`]: oddValue(random),
  }),
  (random) => {
    const path = () => times(1 + random.below(4), () => random.pick(pluginParts)).join('.');
    const entry = () =>
      [`traefik.http.middlewares.p.plugin.${path()}`, random.pick(['a', '1', 'true', '║'])] as const;
    return Object.fromEntries(times(1 + random.below(3), entry));
  },
];

/**
 * The labels of one container. About 60 % are valid, but may refer to names that no container defines, or
 * form cycles. The others have one to three hostile parts.
 */
export function randomLabels(random: Random): Labels {
  const labels = validLabels(random);
  const count = chance(random, 0.6) ? 0 : random.pick([1, 1, 1, 2, 3]);
  const own = Object.entries(labels);
  for (const attack of times(count, () => random.pick(attacks))) {
    const [label, value] = own.length > 0 && chance(random, 0.6) ? random.pick(own) : random.pick(examples);
    Object.assign(labels, attack(random, label.replace('.one.', `.${random.pick(names)}.`), value));
  }
  return { ...labels, 'traefik.enable': 'true' };
}
