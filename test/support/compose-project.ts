/** The Compose project `shop` on a lab host that has `docker openebs`. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { cliFolder } from './cli.js';
import { condaProgram } from './conda.js';
import { LONG_WAIT_MS, type Result } from './exec.js';
import type { LabHost } from './lab.js';

/** Makes this version of Compose the host's `docker compose`. */
export async function installCompose(host: LabHost, version: string): Promise<void> {
  await host.shellOk(`ln -sf ${await condaProgram('docker-compose', version)} ${cliFolder}/docker-compose`);
}

export class ComposeProject {
  /** The path is valid on this machine and on the host. */
  readonly directory: string;
  readonly #host: LabHost;

  /** @param parent a name for the directory that contains the one of the project */
  constructor(host: LabHost, parent: string) {
    this.#host = host;
    this.directory = join(host.dir, parent, 'shop');
    mkdirSync(this.directory, { recursive: true });
  }

  write(file: string, content: string | object): void {
    writeFileSync(
      join(this.directory, file),
      typeof content === 'string' ? content : JSON.stringify(content),
    );
  }

  read(file: string): string {
    return readFileSync(join(this.directory, file), 'utf8');
  }

  /** Runs a script of the documentation in the directory. Its standard output also has the errors. */
  try(script: string): Promise<Result> {
    return this.#host.shell(this.#inDirectory(script), { timeoutMs: LONG_WAIT_MS });
  }

  /** Like `try`, but returns the output, and throws if the script fails. */
  run(script: string): Promise<string> {
    return this.#host.shellOk(this.#inDirectory(script), { timeoutMs: LONG_WAIT_MS });
  }

  /** The IDs of all its containers, sorted. */
  containers(): Promise<string> {
    return this.run('docker ps -aq --filter label=com.docker.compose.project=shop | sort');
  }

  #inDirectory(script: string): string {
    const start = `exec 2>&1; export DOCKER_CONFIG=/run/docker-config; cd ${this.directory}`;
    return `${start}\n${script.replaceAll('sudo ', '')}`;
  }
}
