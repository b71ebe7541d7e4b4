/** Whole plugins in memory, with copies. No Compose runs. */
import { vi } from 'vitest';
import { composeSourceOf } from '../../../../src/docker/compose-source.js';
import * as docker from '../../../../src/services/copies/cli/docker.js';
import { plugin as copies } from '../../../../src/services/copies/plugin.js';
import type { Core } from '../../../../src/services/core.js';
import type { ServicePlugin } from '../../../../src/services/service.js';
import { stub } from '../../../support/stub.js';
import { PluginCluster } from '../../plugin-cluster.js';
import { FakeDisk } from '../../user-disk.js';
import type { PluginParts } from '../snapshots/snapshot-cluster.js';
import type { MemoryEngine } from '../../memory-engine.js';

export class CopyPlugins extends PluginCluster {
  static override start(): Promise<CopyPlugins> {
    return new CopyPlugins().openPlugins();
  }

  protected override plugins(): ServicePlugin[] {
    return [...super.plugins(), copies];
  }

  protected override coreOf(parts: PluginParts): Core {
    const core = super.coreOf(parts);
    fakeCompose();
    return { ...core, jobs: allowCopies(this.disks.one, this.dockers.one, core.jobs) };
  }
}

/** Each call of Compose succeeds, and does nothing. */
export function fakeCompose(): void {
  vi.spyOn(docker, 'compose').mockResolvedValue({ isOk: true, output: '', lastLines: [] });
  vi.spyOn(docker, 'requireCompose').mockResolvedValue();
}

/** Lets the fake disk have directories. Returns jobs of which that of a removal deletes them. */
export function allowCopies(disk: FakeDisk, engine: MemoryEngine, jobs: Core['jobs']): Core['jobs'] {
  Object.assign(engine, { ownImageId: () => Promise.resolve('sha256:own') });
  const below = (top: string) => [...disk.files.keys()].filter((file) => file.startsWith(`${top}/`));
  // The measurement of the directory of a project needs a real disk.
  const isOfProject = (file: string) =>
    [...engine.containers.values()].some(({ spec }) => composeSourceOf(spec.Labels ?? {}).directory === file);
  const isDirectory = (file: string) => below(file).length > 0 && !isOfProject(file);
  disk.kindOf = (_ctx, file) =>
    Promise.resolve(disk.files.has(file) ? 'file' : isDirectory(file) ? 'directory' : 'missing');
  disk.place = (ctx, tree, ifPresent) => {
    const { items, realPath } = tree;
    if (items[0]?.entry.type !== 'directory')
      return FakeDisk.prototype.place.call(disk, ctx, tree, ifPresent);
    for (const { content, entry } of items.filter((item) => item.entry.type === 'file'))
      disk.files.set(realPath + entry.name.replace(/^[^/]+/, ''), content.toString());
    return Promise.resolve({ outcome: 'placed', written: items.length, deleted: 0 });
  };
  const run: Core['jobs']['run'] = (ctx, job) => {
    if (job.name.startsWith('remove-copy-'))
      for (const file of below(job.mounts![0]!.source)) disk.files.delete(file);
    return jobs.run(ctx, job);
  };
  return stub({ run });
}
