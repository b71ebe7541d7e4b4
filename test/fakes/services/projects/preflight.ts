/** The real preflight check on a host in memory. */
import type { DockerClient } from '../../../../src/docker/client.js';
import { writeTar } from '../../../../src/docker/tar.js';
import type { Core } from '../../../../src/services/core.js';
import { Preflight } from '../../../../src/services/projects/preflight/preflight.js';
import type { ProjectHosts } from '../../../../src/services/projects/sending/project-hosts.js';
import { stub } from '../../../support/stub.js';

/** These stand for the content of a path. */
export const [LARGE, SOCKET] = ['more than 1 MiB', 'a socket'];

export function archiveOf(content: string): Buffer | null {
  return content === LARGE ? null : writeTar(content === SOCKET ? [] : [{ name: 'file', content }]);
}

interface CheckedHost {
  readonly node: string;
  readonly engine: DockerClient;
  /** Path -> content. */
  readonly files: ReadonlyMap<string, string>;
  readonly records?: Core['records'];
  readonly cephPools?: Core['cephPools'];
}

export function preflightOf({ engine, files, ...core }: CheckedHost): Preflight {
  const hosts = stub<ProjectHosts>({
    kindOf: (_ctx, _node, path) => Promise.resolve(files.has(path) ? 'file' : 'missing'),
    pack: (_ctx, path) => Promise.resolve(archiveOf(files.get(path)!)),
  });
  return new Preflight(stub<Core>({ ...core, engine: engine as Core['engine'] }), hosts);
}
