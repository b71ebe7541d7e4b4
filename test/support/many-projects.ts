/** A host with many protected projects, and a plugin with little processor time. */
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { forEachConcurrently } from '../../src/lib/concurrently.js';
import type { Manifest } from '../../src/services/projects/model/manifest.js';
import { Application, idleService } from './applications.js';
import type { LabHost } from './lab.js';
import { pluginIds } from './lab-leftovers.js';

/** Returns `p1`, `p2` and so on, without those up to `after`. */
export function projectNames(count: number, after = 0): string[] {
  return Array.from({ length: Math.max(0, count - after) }, (_, index) => `p${String(after + index + 1)}`);
}

/** Starts and protects projects of one service with one volume in the pool `instant`. */
export async function addProjects(host: LabHost, names: readonly string[], options = ''): Promise<void> {
  const data = { driver: 'openebs', driver_opts: { size: '1G', pool: 'instant' } };
  await forEachConcurrently(names, 2, async (name) => {
    const application = new Application(host, name);
    await application.write({
      'compose.yaml': { services: { app: idleService({ volumes: ['data:/data'] }) }, volumes: { data } },
    });
    await application.run(`docker compose up -d; docker openebs project protect --yes ${options}`);
  });
}

/**
 * Adds copies of the first snapshot of a project, until it has this many. Taking them would need minutes.
 */
export function copySnapshots(host: LabHost, project: string, count: number): void {
  const directory = join(host.lib, 'openebs/projects', project);
  const files = readdirSync(directory).filter((file) => file.startsWith('snapshot-'));
  const read = (file: string): object => JSON.parse(readFileSync(file, 'utf8')) as object;
  const first = read(join(directory, files.toSorted()[0]!)) as Manifest;
  const pool = `${host.root}/var/lib/openebs/pools/instant`;
  for (let sequence = files.length + 1; sequence <= count; sequence += 1) {
    const name = `copy${String(sequence)}`;
    for (const { id } of first.volumes) {
      const [from = '', to = ''] = [first.name, name].map((one) => `${pool}/snapshots-${id!}/${one}`);
      execFileSync('cp', ['-a', '--reflink=always', from, to]);
      const description = join(to, 'snapshot.json');
      writeFileSync(description, JSON.stringify({ ...read(description), name, sequence }));
    }
    const manifest = JSON.stringify({ ...first, name, sequence });
    writeFileSync(join(directory, `snapshot-${name}.json`), manifest, { mode: 0o600 });
  }
}

/**
 * Limits the running plugin to a share of one core, also after a power failure. Returns false if this machine
 * has no such control group.
 */
export function limitPlugin(host: LabHost, share: number): boolean {
  const [id = ''] = pluginIds(host.dataRoot);
  const file = [`/sys/fs/cgroup/${id}/cpu.max`, `/sys/fs/cgroup/cpu/${id}/cpu.cfs_quota_us`].find(existsSync);
  if (file !== undefined) writeFileSync(file, String(share * 100_000));
  return file !== undefined;
}
