/** Reads and empties the trash of a lab host. */
import { join } from 'node:path';
import type { AnswerOf } from '../../src/admin/contract.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { askAdmin, exchange } from './product.js';

/** Lists the volumes that can be restored, the most recently deleted first. */
export async function deletedVolumes(host: LabHost): Promise<AnswerOf<'GET', '/v1/trash'>['volumes']> {
  return (JSON.parse(await askAdmin(host, '/v1/trash')) as AnswerOf<'GET', '/v1/trash'>).volumes;
}

/** Lists the names of these volumes. */
export async function deletedNames(host: LabHost): Promise<string[]> {
  return (await deletedVolumes(host)).map(({ name }) => name);
}

/**
 * Waits until the trash has exactly these volumes. The plugin may be starting, and its records follow the
 * pools at its next regular check.
 */
export async function untilDeleted(host: LabHost, ...names: string[]): Promise<void> {
  const check = async () => {
    const found = await deletedNames(host);
    if (found.join() === names.join()) return true;
    throw new Error(`it lists [${found.join()}]`);
  };
  await waitFor(`the trash on ${host.name} lists [${names.join()}]`, check, {
    timeoutMs: LONG_WAIT_MS,
    ignoreErrors: true,
  });
}

/** Deletes all volumes in the trash for good. */
export async function emptyTrash(host: LabHost): Promise<void> {
  const socket = join(host.run, 'openebs/admin.sock');
  for (const { id } of await deletedVolumes(host)) {
    const [code, text] = await exchange(
      socket,
      'POST',
      '/v1/trash/remove',
      JSON.stringify({ name: id, now: true }),
    );
    if (code !== 200) throw new Error(`cannot purge volume ${id}: ${text}`);
  }
}
