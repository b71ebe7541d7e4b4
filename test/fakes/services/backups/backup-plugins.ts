/** Whole plugins in memory, with backups. Host one has added the repository `main`, unless a test says no. */
import { basename } from 'node:path';
import { vi } from 'vitest';
import { plugin as backups } from '../../../../src/services/backups/plugin.js';
import * as copyNetwork from '../../../../src/services/copies/isolation/network.js';
import * as resticBuild from '../../../../src/services/backups/restic/build.js';
import type { BackupRequest } from '../../../../src/services/backups/restic/restic.js';
import { plugin as copies } from '../../../../src/services/copies/plugin.js';
import type { Core } from '../../../../src/services/core.js';
import type { ServicePlugin } from '../../../../src/services/service.js';
import { PluginCluster } from '../../plugin-cluster.js';
import { allowCopies } from '../copies/copy-plugins.js';
import type { Node, PluginParts } from '../snapshots/snapshot-cluster.js';
import { fakeRepository, FakeRestic } from './restic.js';

export class BackupPlugins extends PluginCluster {
  readonly restic = new FakeRestic();

  static override async start(): Promise<BackupPlugins> {
    const cluster = await BackupPlugins.startWithoutRepository();
    await cluster.openebs('backup repo add main /mnt/main');
    return cluster;
  }

  static startWithoutRepository(): Promise<BackupPlugins> {
    const cluster = new BackupPlugins();
    const { restic } = cluster;
    const backup = restic.backup.bind(restic);
    restic.backup = (ctx, repository, request) => backup(ctx, repository, cluster.#mount(request));
    const together = restic.backupTogether.bind(restic);
    restic.backupTogether = (ctx, repository, { parts }) =>
      together(ctx, repository, { parts: parts.map((part) => cluster.#mount(part)) });
    vi.spyOn(resticBuild, 'buildRestic').mockReturnValue({
      restic,
      setup: {
        identify: (_ctx, { url }) => Promise.resolve(fakeRepository(basename(url)).id),
        create: () => Promise.resolve(),
        scanHostKeys: () => Promise.resolve(undefined),
      },
    });
    vi.spyOn(copyNetwork, 'sysctlWriter').mockReturnValue(() => Promise.resolve());
    return cluster.openPlugins();
  }

  protected override plugins(): ServicePlugin[] {
    return [...super.plugins(), copies, backups];
  }

  protected override coreOf(parts: PluginParts): Core {
    const core = super.coreOf(parts);
    const node = parts.node as Node;
    return { ...core, jobs: allowCopies(this.disks[node], this.dockers[node], core.jobs) };
  }

  /** The job of restic mounts the snapshot of a volume. */
  #mount(request: BackupRequest): BackupRequest {
    const file = request.image?.file;
    if (file === undefined) return request;
    const copy = Object.values(this.hosts)
      .map(({ plane }) => plane.world.captures.get(file))
      .find(Boolean);
    this.restic.directories.set(file, { '/content': copy?.content ?? '' });
    return { ...request, dataDirectory: file };
  }
}
