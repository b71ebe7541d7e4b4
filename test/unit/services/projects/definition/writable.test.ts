/** Where containers can make links. */
import { expect, it } from 'vitest';
import { HostDisk } from '../../../../../src/dataplane/user-files/disk.js';
import { findWritableMounts } from '../../../../../src/dataplane/user-files/writable.js';
import type { DockerClient } from '../../../../../src/docker/client.js';
import type { ProjectStore } from '../../../../../src/services/projects/store.js';
import type { Definition } from '../../../../../src/services/projects/model/definition.js';
import { findDefinedMounts } from '../../../../../src/services/projects/definition/writable.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const SOCKET = '/var/run/docker.sock';

const containerWith = (written: readonly string[], read: readonly string[]) => ({
  Labels: {},
  Mounts: [...written, ...read].map((Source) => ({ Source, RW: written.includes(Source) })),
});

function find(
  listed: Partial<Record<string, readonly object[]>>,
  definitions: Record<string, Definition> = {},
) {
  const list = (_ctx: unknown, kind: string) => Promise.resolve(listed[kind] ?? []);
  const engine = stub<DockerClient>({ list: list as DockerClient['list'] });
  const files = stub<ProjectStore>({
    projects: () => Promise.resolve(Object.keys(definitions)),
    findDefinition: (project) => Promise.resolve(definitions[project] ?? null),
  });
  const disk = new HostDisk({
    files: stub({}),
    findRoot: () => Promise.resolve(import.meta.dirname),
    findWritable: () => findWritableMounts(ctx, engine),
  });
  disk.distrust(() => findDefinedMounts(files));
  return disk.writablePaths(ctx);
}

it("has the writable mounts of each container without Docker's socket, and the directories of bound volumes", async () => {
  const containers = [
    containerWith(['/a'], ['/read']),
    containerWith(['/b'], []),
    containerWith(['/stacks'], [SOCKET]),
  ];
  const volumes = [{ Options: { device: '/bound' } }, { Options: { device: ':/export' } }, { Options: {} }];
  expect(await find({ containers, volumes })).toEqual(['/a', '/b', '/bound']);
});

it('has the mounts of containers that are gone, and of services that never had one', async () => {
  const container = (service: string, Binds: string[]) =>
    stub<Definition['containers'][number]>({ service, spec: { HostConfig: { Binds } } });
  const mounts = [
    { service: 'tool', source: '/tool', target: '/x', isReadOnly: false },
    { service: 'tool', source: '/read', target: '/y', isReadOnly: true },
    { service: 'manager', source: '/stacks', target: '/x', isReadOnly: false },
  ];
  const shop = stub<Definition>({
    containers: [
      container('app', ['/app:/x', '/read:/y:ro']),
      container('manager', ['/stacks:/x', `${SOCKET}:/y`]),
    ],
    deployment: stub<Definition['deployment']>({
      contents: stub<NonNullable<Definition['deployment']['contents']>>({ mounts }),
    }),
  });
  expect(await find({}, { shop })).toEqual(['/app', '/tool']);
});
