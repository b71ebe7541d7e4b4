/** Each command that stops or replaces something has `--dry-run` and `--yes`, and finds its project. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { parseCommandLine } from '../../../../src/cli/command-line/parser.js';
import { type CommandContext, exitCodes, type Output } from '../../../../src/cli/command.js';
import { QUESTION_END } from '../../../../src/cli/consent.js';
import { select, shapeFor } from '../../../../src/cli/json/select.js';
import { commands, commandTable } from '../../../support/commands.js';
import { stub } from '../../../support/stub.js';

/**
 * A call of each such command, a part of its plan, and what it does without a terminal and without `--yes`.
 * One that `acts` names what it stops in its own words.
 */
const STOPPING = [
  ['backup restore db', 'existing volume db', 'acts'],
  ['backup rm 1a2b3c4d', 'volume db', 'refuses'],
  ['cluster ca --rotate', 'new certificates', 'refuses'],
  ['cluster down', 'All data is kept', 'acts'],
  ['cluster leave --force', 'the cluster loses: db', 'refuses'],
  ['cluster leave --to web2', 'volumes that move', 'refuses'],
  ['cluster recover', 'starts a new etcd', 'refuses'],
  ['cluster state-backup restore /var/lib/copy', 'newer than the backup are lost', 'refuses'],
  ['host drain web1 --move --restart', 'volumes that move: db', 'acts'],
  ['network create proxy', 'Swarm mode', 'refuses'],
  ['pool add safe web2', 'It is deleted', 'refuses'],
  ['pool repair safe', 'drop a copy', 'refuses'],
  ['pool upgrade safe', 'no way back', 'acts'],
  ['project accept shop', 'now: /etc', 'refuses'],
  ['project failover shop', 'the newest version of shop', 'refuses'],
  ['project move shop web2', 'moves to host web2', 'acts'],
  ['project protect shop', 'shop-db, briefly', 'refuses'],
  ['project prune shop', 'local volume db-original', 'refuses'],
  ['project repair shop', '/srv/shop/.env gets', 'acts'],
  ['project rm staging', 'all files in /srv/staging', 'refuses'],
  ['project unprotect shop', 'a local volume', 'refuses'],
  ['snapshot rollback db', 'sets aside', 'refuses'],
  ['volume import db --recreate', 'lose their logs', 'acts'],
  ['volume move db web2 --restart', 'start again: shop-db', 'acts'],
  ['volume restore db --replace', 'stays as db-replaced', 'acts'],
] as const;

/** The other commands that need root, by the reason why they have no plan. */
const OTHERS = {
  'it only reads':
    'backup browse, backup find, project inspect, dashboard, logs, placement explain, notify test',
  'it only adds':
    'backup create, backup verify, backup repo add, cluster state-backup, cluster token create, context update, notify add, ' +
    'pool create, pool resize, snapshot create, volume adopt, volume resize',
  'it changes a setting, and containers go on':
    'backup default, backup release, backup repo update, cluster init, cluster join, cluster voters, host label, install, ' +
    'placement default, pool default, set, volume update',
  'like those of Docker, it removes only what the user names':
    'backup repo rm, cluster token rm, host rm, network rm, notify rm, operation cancel, pool rm, snapshot rm, volume forget, volume rm',
  'it removes only with an option, and lists that without it': 'backup repo repair',
  'it acts first on a new copy (services/copies has its tests)': 'project clone, project update',
  'it runs another program': 'ceph',
};

const TIME = '2026-01-01T00:00:00Z';
const backup = { id: '1a2b3c4d5e', type: 'volume', name: 'db', time: TIME, sizeBytes: 1, fileCount: 2 };
const protection = { since: '', options: {} };

/** The routes that change nothing. A call of any other one counts as acting. */
const ANSWERS: Readonly<Record<string, unknown>> = {
  'GET /v1/applications': { applications: [] },
  'GET /v1/cluster': { id: 'c1', node: 'A', formation: { voters: 1 } },
  'GET /v1/cluster/recover': { currentAt: null },
  'GET /v1/cluster/state-backups/cluster': { id: 'c1' },
  'GET /v1/copies': {
    copies: [{ name: 'staging', original: 'shop', createdAt: TIME, directory: '/srv/staging', volumes: [] }],
  },
  'GET /v1/inventory': { hosts: [] },
  'GET /v1/nodes': { nodes: ['A', 'B'].map((id, index) => ({ id, hostname: `web${String(index + 1)}` })) },
  'GET /v1/project-directories': { projects: [{ name: 'shop', directory: '/srv/shop' }] },
  'GET /v1/project-hosts/:name': { node: 'A', self: 'A', host: 'web1' },
  'GET /v1/project-reports': { host: 'web1', projects: [] },
  'GET /v1/projects/:name': { name: 'shop', home: 'A', containers: [], source: { files: [] } },
  'GET /v1/replicated-pool': { pool: { name: 'safe', members: [{ node: 'B', isServing: false }] } },
  'GET /v1/replicated-pool/name': { name: 'safe' },
  'GET /v1/repositories/backups': { backups: [backup], problems: [] },
  'GET /v1/retirement': { id: null },
  'GET /v1/snapshots': { snapshots: [{ volume: 'db', name: 'good', kind: 'manual', createdAt: TIME }] },
  'GET /v1/trash': { volumes: [] },
  'GET /v1/volumes': { volumes: [{ name: 'db', status: { node: 'A', attachedTo: '' } }] },
  'POST /v1/failovers/plans': { standby: 'web2', ageSeconds: null, problems: [] },
  'POST /v1/imports/volume-plans': { originals: ['db-original'], containers: ['shop-db'], warnings: [] },
  'POST /v1/move-plans': { plan: { host: 'web2', pool: 'default', stopped: ['shop-db'] } },
  'POST /v1/networks/plans': { swarm: 'new', hosts: ['web1'], conversions: [] },
  'POST /v1/projects/export-plans': { conversions: [{ volume: 'db' }], warnings: [] },
  'POST /v1/projects/originals': {
    originals: [{ name: 'db-original', kind: 'local volume', bytes: 1, since: TIME }],
  },
  'POST /v1/projects/protection-plans': {
    places: [],
    facts: [],
    moved: [],
    recreated: [],
    restarted: [],
    stopped: ['shop-db'],
    protection,
    pool: null,
    poolBlocker: null,
    objections: [],
    isNew: true,
  },
  'POST /v1/replicated-pool/add-checks': {},
  'POST /v1/replicated-pool/upgrade-checks': {},
  'POST /v1/replicated-pool/repair-plan': { actions: ['drop a copy'], blocker: null, warning: 'a risk' },
  'POST /v1/replacement-plans': {
    volumes: [
      { restored: { id: 'v1', name: 'db', deletedAt: TIME, allocatedBytes: 1 }, keptAs: 'db-replaced' },
    ],
    containers: ['shop-db'],
  },
  'POST /v1/snapshots/rollback-checks': {},
  'POST /v1/restores/plan': {
    restores: [{ backup, action: 'replace', target: 'db' }],
    projects: [],
    notes: [],
    problems: [],
  },
};

let requests: string[];
let printed: string;
let hasActed: boolean;

beforeEach(() => {
  [requests, printed, hasActed] = [[], '', false];
});

function answerTo(route: string, input: Readonly<Record<string, unknown>>): unknown {
  requests.push(`${route} ${JSON.stringify(input)}`);
  if (input['isPreview'] === true) return { operation: null, notes: [] };
  // Without changes, it only lists them.
  if (route.endsWith('/accepted-paths') && JSON.stringify(input['changes']) === '[]')
    return { changes: [{ path: '/srv/shop/data', now: '/etc' }], refusals: [] };
  if (route.endsWith('/accepted-losses') && JSON.stringify(input['ids']) === '[]') return { losses: [] };
  if (route.endsWith('/deleted-files') && JSON.stringify(input['files']) === '[]')
    return { deleted: ['/srv/shop/.env'] };
  if (Object.hasOwn(ANSWERS, route)) return ANSWERS[route];
  hasActed = true;
  throw new Error(`the test does not answer ${route}`);
}

function parse(line: string) {
  const parsed = parseCommandLine(commandTable, line.split(' '));
  if (parsed.kind !== 'call') throw new Error(`"${line}" asks for help`);
  return parsed;
}

/** @param typed the answer at a terminal */
async function run(line: string, typed?: string): Promise<Output> {
  const { call, command } = parse(line);
  const context = stub<CommandContext>({
    admin: adminClientOf(async ({ input, method, path }) => await answerTo(`${method} ${path}`, input)),
    input: { isTerminal: typed !== undefined, readLine: () => Promise.resolve(typed ?? null) },
    printError: (text) => (printed += text),
    services: [],
  });
  return (await command.load())(call, context);
}

it('each command that needs root has a plan, or a reason why it has none', () => {
  const stopping = new Set(STOPPING.map(([line]) => parse(line).command.name));
  const others = Object.values(OTHERS).flatMap((names) => names.split(', '));
  const unlisted = commands.filter(({ name }) => !stopping.has(name) && !others.includes(name));
  expect(unlisted.filter(({ isReadOnly }) => isReadOnly !== true).map(({ name }) => name)).toEqual([]);
  const withDryRun = commands
    .filter(({ name, options }) => options?.['dryRun'] && !others.includes(name))
    .map(({ name }) => name);
  expect(withDryRun).toEqual([...stopping]);
});

describe.each(STOPPING)('%s', (line, plan, inScript) => {
  it('only prints its plan with --dry-run, also as JSON', async () => {
    const { call, command } = parse(`${line} --dry-run --yes`);
    const { document, text } = await run(`${line} --dry-run --yes`);
    expect([text, hasActed]).toEqual([expect.stringContaining(plan), false]);
    expect(select(shapeFor(command.json, call), document)).not.toEqual({});
  });

  it('acts without a question with --yes', async () => {
    await run(`${line} --yes`, 'n').catch(() => undefined);
    expect(hasActed).toBe(true);
    expect(printed).not.toContain(QUESTION_END);
  });

  it(`${inScript} in a script`, async () => {
    const failure: unknown = await run(line).catch((reason: unknown) => reason);
    expect(hasActed).toBe(inScript === 'acts');
    if (!hasActed) expect(failure).toMatchObject({ exitCode: exitCodes.usage });
  });

  it('shows a person its plan, and does nothing after a no', async () => {
    await expect(run(line, 'n')).rejects.toMatchObject({ name: 'Failure' });
    expect([printed, hasActed]).toEqual([expect.stringContaining(plan), false]);
  });
});

it.for(['cluster ca --rotate', 'volume import db --rbd-image old'])(
  '%s --dry-run asks the plugin',
  async (line) => {
    await run(`${line} --dry-run`);
    expect([requests.at(-1), hasActed]).toEqual([expect.stringMatching(/^POST .*"isPreview":true/), false]);
  },
);

it('--yes is not enough to delete all data of a cluster', async () => {
  await expect(run('cluster down --purge --yes')).rejects.toThrow('add --confirm c1');
  expect((await run('cluster down --purge --dry-run')).text).toContain('removes all volumes');
});

it('--yes does not overrule a wrong --confirm', async () => {
  await expect(run('cluster recover --yes --confirm c2')).rejects.toThrow('is not the cluster ID');
});

describe('without a name', () => {
  /** These then mean all volumes, or need other names. */
  const OF_ALL = ['backup ls', 'backup verify', 'logs', 'placement explain', 'snapshot ls', 'snapshot rm'];
  const lines = commands
    .filter((one) => one.options?.['project'] ?? one.arguments?.[0]?.type.placeholder === 'PROJECT')
    .flatMap(({ name, projectAlias }) => (OF_ALL.includes(name) ? [] : [name, projectAlias ?? []].flat()))
    .map(
      (name) =>
        ({ 'project move': 'project move web2', 'backup find': 'backup find --path a' })[name] ?? name,
    );

  it.each(lines)('%s acts on the project of the directory, and elsewhere on none', async (line) => {
    const cwd = vi.spyOn(process, 'cwd').mockReturnValue('/srv/shop/config');
    await run(line).catch(() => undefined);
    expect(requests.join()).toMatch(/"(name|project)":"shop"/);
    cwd.mockReturnValue('/srv/wiki');
    await expect(run(line)).rejects.toThrow('knows no Compose project in /srv/wiki');
    cwd.mockRestore();
  });

  it.each(lines.filter((line) => parse(line).command.options?.['project']))(
    '%s prints the same JSON as with --project',
    (line) => {
      const { call, command } = parse(line);
      const named = { ...call, options: { ...call.options, project: 'shop' } };
      expect(shapeFor(command.json, call)).toBe(shapeFor(command.json, named));
    },
  );

  it('backup restore --all needs no project', async () => {
    await run('backup restore --all').catch(() => undefined);
    expect(hasActed).toBe(true);
    expect(requests.join()).not.toContain('project-directories');
  });
});
