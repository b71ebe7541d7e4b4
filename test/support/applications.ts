/** Compose projects as people write them, in `/srv` of a lab host. That directory is lost with its host. */
import { onTestFinished } from 'vitest';
import { withCli } from './cli.js';
import { installCompose } from './compose-project.js';
import { LONG_WAIT_MS, type Result } from './exec.js';
import type { LabHost, LabOptions } from './lab.js';
import { startProductHost } from './product.js';

/** The directory survives a reboot. */
export const OWN_SRV = 'mkdir -p /var/lib/srv; mount --bind /var/lib/srv /srv';

export async function startApplicationHost(
  name: string,
  settings: Record<string, string> = {},
  compose = '5.5.1',
  start: (options: LabOptions, settings: Record<string, string>) => Promise<LabHost> = startProductHost,
): Promise<LabHost> {
  const host = await start({ name, bootScript: `${withCli()}\n${OWN_SRV}` }, settings);
  await installCompose(host, compose);
  return host;
}

/** Like `startApplicationHost`, until the end of the test. */
export async function applicationHost(...args: Parameters<typeof startApplicationHost>): Promise<LabHost> {
  const host = await startApplicationHost(...args);
  onTestFinished(() => host.close());
  return host;
}

/** A service with the lab's image that only waits. */
export function idleService(more: object = {}): object {
  return {
    image: 'lab',
    pull_policy: 'never',
    network_mode: 'none',
    stop_signal: 'SIGKILL',
    restart: 'always',
    ...more,
  };
}

/**
 * Returns a script that runs a command as a person does: at a terminal, with "y" for its question, and with
 * `later` for each offer. It types slowly, because `script` keeps all unread input in memory.
 */
export function agreeing(command: string, later = ''): string {
  const typing = `{ echo y; while sleep 1 && echo ${later}; do :; done; }`;
  return `${typing} | TERM=dumb SHELL=/bin/bash script -qec 'stty -echo; ${command}' /dev/null`;
}

export class Application {
  readonly directory: string;
  readonly #host: LabHost;

  constructor(host: LabHost, name: string) {
    this.#host = host;
    this.directory = `/srv/${name}`;
  }

  /**
   * Writes files by their paths, which can be relative to the directory. An object becomes JSON, which is
   * YAML too.
   */
  async write(files: Readonly<Record<string, string | object>>): Promise<void> {
    for (const [file, content] of Object.entries(files)) {
      const input = typeof content === 'string' ? content : JSON.stringify(content);
      await this.#host.shellOk(this.#inDirectory(`mkdir -p "$(dirname '${file}')"; cat >'${file}'`), {
        input,
      });
    }
  }

  /** Runs a script in the directory. Its standard output also has the errors. */
  try(script: string): Promise<Result> {
    return this.#host.shell(this.#inDirectory(script), { timeoutMs: LONG_WAIT_MS });
  }

  /** Like `try`, but returns the output, and throws if the script fails. */
  run(script: string, timeoutMs = LONG_WAIT_MS): Promise<string> {
    return this.#host.shellOk(this.#inDirectory(script), { timeoutMs });
  }

  /** Runs a script in the container of a service. It needs no Compose file. */
  inside(service: string, script: string): Promise<string> {
    return this.#host.ok('exec', `${this.directory.slice('/srv/'.length)}-${service}-1`, 'sh', '-ec', script);
  }

  #inDirectory(script: string): string {
    const start = `exec 2>&1; set -e; export DOCKER_CONFIG=/run/docker-config; mkdir -p ${this.directory}; cd ${this.directory}`;
    return `${start}\n${script.replaceAll('sudo ', '')}`;
  }
}
