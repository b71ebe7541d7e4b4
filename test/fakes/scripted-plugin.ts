/** The real page and its real server, on top of a plugin whose answers a test writes. It needs no host. */
import { build } from 'esbuild';
import { onTestFinished } from 'vitest';
import { PAGE_ENTRIES } from '../../plugin/release/command-bundle.js';
import { adminClientOf } from '../../src/admin/client.js';
import { loadCommand } from '../../src/cli/command-line/parser.js';
import type { CommandContext } from '../../src/cli/command.js';
import { createApi } from '../../src/cli/dashboard/api.js';
import { serveDashboard } from '../../src/cli/dashboard/server.js';
import { applicationsOf } from '../../src/cluster/inventory/applications.js';
import { newSecret } from '../../src/lib/secrets.js';
import { commandTable, extensions } from '../support/commands.js';
import { aliveNode } from '../support/messages.js';
import { stub } from '../support/stub.js';

export const GIB = 2 ** 30;
const PROJECTS = ['blog', 'cloud', 'mail', 'photos', 'shop', 'wiki'];

/** By `METHOD /path`. A function gets the input, and may throw. */
type Answers = Record<string, object | ((input: Record<string, string>) => object)>;

export interface ScriptedPlugin {
  readonly answers: Answers;
  /** The status of the volume of each project, by its name: `shop_data`. */
  readonly volumes: Record<string, object>;
  /** Each request that is no GET, with its input. */
  readonly posted: (readonly [path: string, input: object])[];
  /** While it is set, each request fails with it. */
  outage?: string | undefined;
}

/** Returns one host, on which six projects run. */
export function scriptPlugin(): ScriptedPlugin {
  const containers = PROJECTS.map((project) => ({
    id: project,
    name: `${project}-web`,
    image: `${project}:1`,
    project,
    volumes: [`${project}_data`],
    isRunning: true as const,
  }));
  const host = { node: 'a', containers, localVolumes: [], isFinal: false };
  const status = { state: 'ready', node: 'a', host: 'web1', pool: 'default', size: '1G', sizeBytes: GIB };
  const volumes: Record<string, object> = Object.fromEntries(PROJECTS.map((name) => [`${name}_data`, {}]));
  const pools = { default: { sizeBytes: 100 * GIB, freeBytes: 60 * GIB } };
  const answers: Answers = {
    'GET /v1/health': { version: '0.1.0', node: 'a', problems: {} },
    'GET /v1/cluster': { node: 'a', etcd: { usable: true } },
    'GET /v1/nodes': { nodes: [aliveNode('a', 'web1', { self: true, pools: stub(pools) })] },
    'GET /v1/volumes': () => ({
      volumes: Object.entries(volumes).map(([name, own]) => ({ name, status: { ...status, ...own } })),
    }),
    'GET /v1/inventory': { hosts: [host] },
    'GET /v1/applications': { applications: applicationsOf(host), stops: [] },
    'GET /v1/operations': { operations: [] },
    'GET /v1/repositories': { repositories: [] },
    'GET /v1/backup-plans': { projects: [], volumes: [] },
    'GET /v1/snapshots': { snapshots: [] },
    'GET /v1/snapshots/cost': { isInstant: true, copyBytes: 0, holdMs: 0 },
  };
  return { answers, volumes, posted: [] };
}

export function contextOf(plugin: ScriptedPlugin): CommandContext {
  const admin = adminClientOf(async ({ input, method, path }) => {
    if (plugin.outage !== undefined) throw new Error(plugin.outage);
    if (method !== 'GET') plugin.posted.push([path, input]);
    const answer = plugin.answers[`${method} ${path}`];
    if (answer === undefined) throw new Error(`the test has no answer to ${method} ${path}`);
    return Promise.resolve(typeof answer === 'function' ? (answer(input) as object) : answer);
  });
  return stub<CommandContext>({
    admin,
    isRoot: true,
    services: extensions,
    loadCommand: (words) => loadCommand(commandTable, words),
  });
}

/** Serves the dashboard until the end of the test, and returns its link. */
export async function serveScripted(plugin: ScriptedPlugin): Promise<string> {
  const { outputFiles } = await build({
    entryPoints: PAGE_ENTRIES,
    bundle: true,
    write: false,
    outdir: 'page',
  });
  const [script = '', style = ''] = outputFiles.map(({ text }) => text);
  const secret = newSecret();
  const dashboard = await serveDashboard({
    api: createApi(contextOf(plugin)),
    script,
    style,
    secret,
    listen: { address: '127.0.0.1', port: 0 },
    idleMs: Infinity,
  });
  onTestFinished(() => {
    dashboard.close();
  });
  return `${dashboard.url}#secret=${secret}`;
}
