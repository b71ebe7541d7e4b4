import { hostname } from 'node:os';
import { Failure, type Run } from './command.js';
import { facts } from './output/table.js';
import type { versionsJson } from './json/maintenance.js';
import type { JsonOf } from './json/shape.js';

/** Runs `version`. It prints the version of this program even if the plugin does not answer. */
export const showVersion: Run<unknown, JsonOf<typeof versionsJson>> = async (_call, context) => {
  const client = { version: context.version, commit: context.commit ?? null, node: process.version };
  const own = ['docker openebs', describeBuild(client.version, client.commit)] as const;
  try {
    const { version, commit = null, node } = await context.admin.get('/v1/health');
    return {
      document: { client, plugin: { version, commit, node }, error: '' },
      text: facts([own, ['plugin', `${describeBuild(version, commit)} on host ${hostname()}`]]),
    };
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    const { message, exitCode } = reason;
    const document = { client, plugin: null, error: message };
    return { document, text: facts([own]), notes: [message], exitCode };
  }
};

function describeBuild(version: string, commit: string | null): string {
  return `${version} (commit ${commit ?? 'unknown'})`;
}
