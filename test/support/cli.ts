/**
 * Runs `docker openebs` on a lab host, and installs the built command where the docker command finds its
 * plugins.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { scriptFor } from '../../src/app/startup/command.js';
import { failure, LONG_WAIT_MS, type Result, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { repository } from './lab-seed.js';

const files = join(repository, 'build/plugin/rootfs/app/command/files');

/** Where docker looks for the command. */
export const cliFolder = '/usr/local/lib/docker/cli-plugins';

/**
 * Returns a boot script that installs the CLI on a host with the copied plugin, which does not register it
 * (lab-seed.ts).
 * @throws Error if the CLI is not built
 */
export function withCli(): string {
  if (!existsSync(files)) throw new Error('the CLI is not built: run `make plugin` first');
  return `
    mkdir -p ${cliFolder}
    rm -f ${cliFolder}/docker-openebs
    echo ${Buffer.from(scriptFor(files)).toString('base64')} | base64 -d >${cliFolder}/docker-openebs
    chmod 755 ${cliFolder}/docker-openebs`;
}

/**
 * The timeout is long enough for changes of a cluster. These can write contexts, and all hosts share the home
 * directory of this machine.
 */
export function openebs(host: LabHost, words: string, input = ''): Promise<Result> {
  return host.shell(`DOCKER_CONFIG=/run/docker-config docker openebs ${words}`, {
    timeoutMs: 180_000,
    input,
  });
}

/** Like `openebs`, but returns all that the command has printed, and throws if it fails. */
export async function openebsOk(host: LabHost, words: string): Promise<string> {
  const result = await openebs(host, words);
  if (result.code !== 0) throw new Error(failure(`docker openebs ${words}`, result));
  return result.stdout + result.stderr;
}

/** Returns the join token in the output of `cluster init` and `cluster token create`. */
export function tokenIn(printed: string): string {
  const [, token] =
    /^docker openebs cluster join (?:--cluster-api )?-\n(openebs-join-1-\S+)$/m.exec(printed) ?? [];
  if (token === undefined) throw new Error(`the output contains no join command:\n${printed}`);
  return token;
}

interface StatusFinding {
  readonly object: string;
  readonly what: string;
  readonly todo: string;
  readonly level: string;
  readonly consequences?: readonly StatusFinding[];
}

export interface ClusterStatus {
  readonly healthy: boolean;
  /** Each is followed by its consequences. */
  readonly findings: readonly StatusFinding[];
}

/**
 * Waits until `status` answers and fulfills the condition, and returns it. The plugin checks all its
 * volumes every 15 s.
 */
export function untilStatus(
  host: LabHost,
  what: string,
  is: (status: ClusterStatus) => boolean,
): Promise<ClusterStatus> {
  const ask = async () => {
    const { stdout } = await openebs(host, 'status --format json');
    const { findings, healthy } = JSON.parse(stdout) as ClusterStatus;
    const status = { healthy, findings: findings.flatMap((one) => [one, ...(one.consequences ?? [])]) };
    if (is(status)) return status;
    throw new Error(JSON.stringify(status.findings));
  };
  return waitFor(what, ask, { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true });
}

/** Runs `docker openebs doctor`; maps the name of each check to its state and finding. */
export async function checksOf(host: LabHost): Promise<ReadonlyMap<string, string>> {
  const { stdout } = await openebs(host, 'doctor --format json');
  const { checks } = JSON.parse(stdout) as {
    checks: readonly { readonly name: string; readonly state: string; readonly found: string }[];
  };
  return new Map(checks.map(({ name, state, found }) => [name, `${state} ${found}`]));
}

/** Parses the output of a command `ls` with `--format json`. */
export function rowsIn<Row>(printed: string): Row[] {
  return printed
    .split('\n')
    .filter((line) => line.startsWith('{'))
    .map((line) => JSON.parse(line) as Row);
}
