/**
 * `make hosts`: starts hosts with the plugin that form a cluster, to try things on. Each has its own network,
 * processes, Docker engine, /var/lib and /run. Ends them at the end of the input, and with Ctrl+C.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { withCli } from './support/cli.js';
import { initCluster, joinCluster } from './support/forming.js';
import type { LabHost } from './support/lab.js';
import { startProductHost } from './support/product.js';

const NAMES = ['one', 'two', 'three'];
const FUNCTIONS = 'build/hosts.sh';

const actions: Readonly<Record<string, (host: LabHost) => Promise<unknown>>> = {
  reboot: (host) => host.reboot(),
  'power-off': (host) => host.powerOff(),
  'power-on': (host) => host.powerOn(),
  disconnect: (host) => host.cut(),
  connect: (host) => host.mend(),
  'kill-plugin': (host) => host.killPlugin(),
};

const hosts = new Map<string, LabHost>();

/** The process of a host's namespaces changes with each start. */
function writeFunctions(): void {
  const lines = [...hosts].map(([name, { root }]) => {
    const [, init = ''] = /^\/proc\/(\d+)\//.exec(root) ?? [];
    return `${name}() { nsenter --target ${init} --mount --uts --net --pid --wd=/ -- "\${@:-sh}"; }\n`;
  });
  mkdirSync('build', { recursive: true });
  writeFileSync(FUNCTIONS, lines.join(''));
}

async function obey(line: string): Promise<void> {
  const [word = '', name = ''] = line.trim().split(/\s+/);
  if (word === '') return;
  const [action, host] = [actions[word], hosts.get(name)];
  if (!action || !host) {
    console.log(
      `type ${Object.keys(actions).join(', ')} and a host: ${NAMES.join(', ')}. For example: reboot two`,
    );
    return;
  }
  await action(host);
  writeFunctions();
  console.log(`${word} ${name}: done`);
}

console.log('starting three hosts, which takes a minute');
for (const name of NAMES) hosts.set(name, await startProductHost({ name, bootScript: withCli() }));
const [first, ...others] = [...hosts.values()] as [LabHost, ...LabHost[]];
const token = await initCluster(first);
for (const host of others) await joinCluster(host, token);
writeFunctions();
console.log(`
The hosts are ready. In another terminal, as root and in this folder:

  . ${FUNCTIONS}
  one docker volume create -d openebs db
  two docker run --rm -v db:/data lab sh -c 'echo hello > /data/file'
  three docker openebs status
  one                  # a shell on the host

Here, type for example "reboot two" ("help" lists all). Ctrl+D removes the hosts.`);
const input = createInterface({ input: process.stdin });
process.once('SIGINT', () => {
  input.close();
});
for await (const line of input)
  await obey(line).catch((reason: unknown) => {
    console.log(String(reason));
  });
await Promise.all([...hosts.values()].map((host) => host.close()));
process.exit();
