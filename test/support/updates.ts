/** The ways in which people update a Compose project, and what the plugin makes of them. */
import { join } from 'node:path';
import Docker from 'dockerode';
import type { AnswerOf } from '../../src/admin/contract.js';
import type { ProjectSnapshotView } from '../../src/services/projects/project-requests.js';
import { waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { exchange } from './product.js';

/** Returns the snapshots of the updates of a project, the oldest first. It waits for one that has begun. */
export function updatesOf(host: LabHost, project: string): Promise<ProjectSnapshotView[]> {
  return waitFor('the snapshot of the last update is saved', () => savedUpdatesOf(host, project));
}

/** Returns false while the plugin says that it is still saving one. */
async function savedUpdatesOf(host: LabHost, project: string): Promise<ProjectSnapshotView[] | false> {
  const [status, text] = await exchange(
    join(host.run, 'openebs/admin.sock'),
    'GET',
    `/v1/projects/${project}`,
  );
  if (status !== 200) throw new Error(text);
  const { isSavingUpdate, snapshots } = JSON.parse(text) as AnswerOf<'GET', '/v1/projects/:name'>;
  if (isSavingUpdate) return false;
  return snapshots.filter(({ kind }) => kind === 'update');
}

/**
 * Replaces a container as Watchtower and Portainer do, but without any pause: it keeps the labels, and starts
 * the new container with the next request after its creation.
 */
export async function replaceOverApi(host: LabHost, name: string, changes: object): Promise<void> {
  const docker = new Docker({ socketPath: host.socket });
  const former = docker.getContainer(name);
  const { Config, HostConfig } = await former.inspect();
  await former.stop();
  await former.remove();
  const next = await docker.createContainer({ ...Config, Hostname: '', HostConfig, name, ...changes });
  await next.start();
}
