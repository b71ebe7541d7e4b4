import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createLog } from '../../../../src/log.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { HiddenVolumes } from '../../../../src/volumes/upkeep/hidden-volumes.js';
import { stub } from '../../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

it('reports a volume as long as a local volume of Docker has its name', async () => {
  let local = ['other', 'my.db'];
  const hidden = new HiddenVolumes({
    node: 'n3',
    engine: stub({
      localVolumes: () =>
        Promise.resolve(new Map(local.map((name) => [name, { directory: `/docker/${name}` }]))),
    }),
    records: stub({
      volumes: () => [{ name: 'my.db' } as VolumeRecord, { name: 'web' } as VolumeRecord],
      nodeName: () => 'h3 (n3)',
    }),
  });
  await hidden.find(ctx);
  expect(hidden.summary()).toMatch(/\(my\.db\)/);
  const text = hidden.of('my.db')!;
  expect(text).toMatch(/^host h3 \(n3\) has a local volume.*On that host, .*ls -la \/docker\/my\.db\. /);
  expect(hidden.of('web')).toBeNull();

  // Whoever runs the command again, or elsewhere, must not remove the volume of the cluster.
  const command = /docker volume ls -qf driver=local .*/.exec(text)![0];
  const run = (...names: string[]) => {
    const docker = `docker() { case "$2" in ls) printf '%s\\n' ${names.join(' ')};; esac; }`;
    const shown = command.replace('xargs -r docker', 'xargs -r echo docker');
    return execFileSync('sh', ['-c', `${docker}; ${shown} || true`], { encoding: 'utf8' }).trim();
  };
  expect(run('other', 'my.db')).toBe('docker volume rm my.db');
  expect(run('other', 'my-db', 'my.db2')).toBe('');

  local = ['other'];
  await hidden.find(ctx);
  expect(hidden.of('my.db')).toBeNull();
  expect(hidden.summary()).toBeNull();
});
