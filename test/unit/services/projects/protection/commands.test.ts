/** `project protect` and `project unprotect` only ask, follow one operation, and print. */
import { expect, it } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type Call, type CommandContext, Failure } from '../../../../../src/cli/command.js';
import { pageCommands } from '../../../../../src/services/projects/cli/page-commands.js';
import { protectProject, unprotectProject } from '../../../../../src/services/projects/cli/protection.js';
import { stub } from '../../../../support/stub.js';

const empty = { places: [], facts: [], objections: [], protection: { options: {} } };
const inPool = { pool: 'safe', createsPool: false, poolBlocker: null };
const NEW = { ...empty, ...inPool, stopped: [], recreated: [], restarted: [], moved: ['db'], isNew: true };
const RUNNING = { running: 'op' };

let printed: string[];
let begun: unknown;

/** Returns the last word of each route that the command calls after its plan, and when it prints that. */
async function callsOf(
  command: typeof protectProject | typeof unprotectProject,
  plan: object,
  given: object,
  { isTerminal = false, isOnScreen = false } = {},
): Promise<string> {
  const calls: string[] = [];
  printed = [];
  const answers: Record<string, unknown> = {
    ':name': { name: 'shop', host: 'one', source: { directory: '/srv', files: [] } },
    'protection-plans': plan,
    'export-plans': plan,
    protections: { operation: 'op' },
    exports: { operation: 'op' },
    originals: { originals: [] },
    operations: { operations: [{ id: 'op', state: 'succeeded', remarks: [] }] },
    inspections: {
      ...empty,
      name: 'shop',
      host: 'one',
      home: {},
      files: [],
      gaps: [],
      notes: [],
      problems: [],
    },
  };
  const admin = adminClientOf(({ path, input: request }) => {
    if (path.endsWith('/protections')) begun = request;
    const word = path.split('/').at(-1)!;
    if (word !== ':name') calls.push(word);
    const answer = answers[word];
    return Promise.resolve(answer instanceof Function ? answer(request) : answer);
  });
  const options = {
    pool: 'safe',
    keep: [],
    convert: [],
    exclude: [],
    opt: [],
    dryRun: false,
    yes: false,
    ...given,
  };
  const input = stub<CommandContext['input']>({ isTerminal, readLine: () => Promise.resolve('y') });
  const printError = (text: string) => {
    calls.push('prints');
    printed.push(text);
  };
  const context = stub<CommandContext>({ admin, input, isOnScreen, printError, services: [] });
  await command(stub<Call<typeof options>>({ names: ['shop'], options }), context).catch(
    (reason: unknown) => {
      if (!(reason instanceof Failure)) throw reason;
      calls.push('refused');
    },
  );
  return calls
    .slice(1)
    .join(' ')
    .replace(/(prints )+/, 'prints ');
}

it.each([
  ['begins and follows one operation', NEW, { yes: true }, 'prints protections operations inspections'],
  ['needs consent', NEW, {}, 'prints refused'],
  ['refuses a script if a service objects', { ...NEW, objections: ['no'] }, { yes: true }, 'prints refused'],
  ['only plans in a dry run', NEW, { yes: true, dryRun: true }, ''],
  ['begins nothing if nothing is new', { ...NEW, isNew: false }, {}, 'inspections'],
  ['follows the operation of an earlier command', RUNNING, {}, 'operations inspections'],
  ['does not wait for that in a dry run', RUNNING, { dryRun: true }, ''],
])('protect %s', async (_title, plan, options, calls) => {
  expect(await callsOf(protectProject, plan, options)).toBe(calls);
});

it('protect refuses an objection also if only its input is a terminal, as in a pipe or on the dashboard', async () => {
  const calls = await callsOf(protectProject, { ...NEW, objections: ['no'] }, {}, { isTerminal: true });
  expect(calls).toBe('prints refused');
});

it.each([
  [['no repository'], { backup: 'none' }],
  [[], {}],
])('the button that declines backups, with the objections %j, sets %j', async (objections, options) => {
  const press = (_call: unknown, context: CommandContext) =>
    pageCommands['protect']!({ project: 'shop', host: 'one', backup: 'none' }, context) as Promise<never>;
  const plan = (request: { options: object }) => ({
    ...NEW,
    objections: 'backup' in request.options ? [] : objections,
  });
  await callsOf(press, plan, {}, { isTerminal: true });
  expect((begun as { options: object }).options).toEqual(options);
});

it('unprotect needs consent, and follows one operation', async () => {
  expect(await callsOf(unprotectProject, { conversions: [], warnings: [] }, {})).toBe('prints refused');
  expect(await callsOf(unprotectProject, { conversions: [], warnings: [] }, { yes: true })).toBe(
    'prints exports operations originals',
  );
});

it.each([
  [{ snapshots: 'daily:2' }, /^snapshots:? +before each update, and daily:2$/m],
  [{ snapshots: 'none' }, /^snapshots:? +before each update$/m],
  [{ updates: 'none' }, /^snapshots:? +no schedule$/m],
])('the plan with the options %j says when the project gets a snapshot', async (options, line) => {
  await callsOf(protectProject, { ...NEW, protection: { options } }, {});
  expect(printed.join('\n')).toMatch(line);
});

it.each([
  [2 ** 20, /^stops:? +db, briefly$/m],
  [5 * 2 ** 30, /^stops:? +db, while it .* written during the copy: up to 5 GiB$/m],
])('the plan says how long the stop is for %i bytes', async (bytes, line) => {
  const place = { kind: 'local volume', key: 'db', source: 'db', mounts: [] };
  const places = [{ place, volume: 'db', bytes, hasMore: false }];
  await callsOf(protectProject, { ...NEW, moved: [], places, stopped: ['db'] }, {});
  expect(printed.join('\n')).toMatch(line);
});

it('unprotect shortens the name of an anonymous volume', async () => {
  await callsOf(unprotectProject, { conversions: [{ volume: 'a'.repeat(64) }], warnings: [] }, {});
  expect(printed.join('\n')).toMatch(/^a{12} \(anonymous\) +a local volume$/m);
});
