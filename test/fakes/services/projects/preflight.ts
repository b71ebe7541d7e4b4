/** The real preflight check on a host in memory. */
import type { DockerClient } from '../../../../src/docker/client.js';
import type { Core } from '../../../../src/services/core.js';
import { Preflight } from '../../../../src/services/projects/preflight/preflight.js';
import { stub } from '../../../support/stub.js';
import { asEngine } from '../../memory-engine.js';
import { FakeDisk } from '../../user-disk.js';

interface CheckedHost {
  readonly node: string;
  readonly engine: DockerClient;
  /** Path -> content. */
  readonly files: Map<string, string>;
  readonly records?: Core['records'];
  readonly cephPools?: Core['cephPools'];
}

export function preflightOf({ engine, files, ...core }: CheckedHost): Preflight {
  return new Preflight(
    stub<Core>({ ...core, engine: asEngine(engine), userDisk: stub(new FakeDisk(files)) }),
  );
}
