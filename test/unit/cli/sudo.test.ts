/** What `docker openebs` does for a user who is not root. */
import { expect, it } from 'vitest';
import { type AdminClient, adminClientOf } from '../../../src/admin/client.js';
import { isReadOnlyCall } from '../../../src/cli/command-line/declaration.js';
import { parseCommandLine } from '../../../src/cli/command-line/parser.js';
import type { CommandContext } from '../../../src/cli/command.js';
import { formatToken } from '../../../src/cluster/join/token-text.js';
import { findAllRoutes } from '../../support/admin-routes.js';
import { commands, commandTable, extensions } from '../../support/commands.js';
import { runAsUser } from '../../support/run-as-user.js';
import { stub } from '../../support/stub.js';

it.each([
  'cluster down --purge',
  'cluster join -',
  'pool default fast',
  'placement default --clear',
  'cluster ca --rotate',
  'dashboard',
])('"%s" only prints the same command with sudo', async (line) => {
  expect(await runAsUser(line.split(' '))).toBe(
    `this command needs root. Run:\n  sudo docker openebs ${line}\n`,
  );
});

it('quotes the words of that command, and hides its secrets', async () => {
  const token = formatToken({ addresses: [], authority: 'a', id: 'b', secret: 'hidden' });
  expect(await runAsUser(['cluster', 'join', token])).toMatch(/cluster join TOKEN\n$/);
  expect(await runAsUser(['set', 'a b', 'rest:https://me:hidden@x/'])).toContain(
    "set 'a b' 'rest:https://me:***@x/'",
  );
});

it('does not suggest sudo if docker uses another host, because sudo would act on this one', async () => {
  expect(await runAsUser(['cluster', 'leave'], { DOCKER_HOST: 'ssh://far' })).not.toContain('sudo');
});

/**
 * Records the requests. Its answers have a volume and a usable etcd, because some requests depend on those.
 */
function recorder(sent: string[]): AdminClient {
  const known = { volumes: [{ name: 'db', status: {} }], etcd: { usable: true } };
  const answer = new Proxy(known, { get: (_, name): unknown => Reflect.get(known, name) ?? [] });
  return adminClientOf(({ method, path }) => {
    sent.push(`${method} ${path}`);
    return Promise.resolve(answer);
  });
}

const readOnlyRequests = (await findAllRoutes())
  .filter(({ route }) => route.isReadOnly)
  .map(({ route }) => `${route.method} ${route.path}`);
const isRefused = (request: string) => !readOnlyRequests.includes(request);

// `doctor` would examine this machine, and `completion` and `explain` send nothing.
it.each(
  commands.filter(
    ({ name, isReadOnly }) => isReadOnly && !['doctor', 'completion', 'explain'].includes(name),
  ),
)('$name needs only the read-only socket', async (command) => {
  const names = (command.arguments ?? []).filter(({ isOptional }) => !isOptional).map(() => 'db@noon');
  const parsed = parseCommandLine(commandTable, [...command.name.split(' '), ...names]);
  if (parsed.kind !== 'call') expect.unreachable();
  expect(isReadOnlyCall(command, parsed.call)).toBe(true);
  const sent: string[] = [];
  const run = await command.load();
  // The answers are too incomplete to be printed.
  await run(parsed.call, stub<CommandContext>({ admin: recorder(sent), services: extensions })).catch(
    () => undefined,
  );
  expect(sent).not.toEqual([]);
  expect(sent.filter(isRefused)).toEqual([]);
});

it('completion needs only the read-only socket', async () => {
  const sent: string[] = [];
  for (const command of commands)
    for (const { type } of [...(command.arguments ?? []), ...Object.values(command.options ?? {})])
      await type?.suggest?.(recorder(sent));
  expect(new Set(sent).size).toBeGreaterThan(6);
  expect(sent.filter(isRefused)).toEqual([]);
});
