/**
 * Connections through the Docker API of the cluster that carry nothing for minutes. Proxies often close them
 * after 2, 4, 5 or 10.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { onClusterOk, startApiHosts } from '../../support/cluster-api.js';
import { closeAll } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';

const folder = mkdtempSync(join(tmpdir(), 'silence-'));
let hosts: LabHost[];

const docker = (script: string) =>
  onClusterOk(hosts[0]!, `cd ${folder}\n${script}`, { timeoutMs: 1_200_000 });

beforeAll(async () => {
  hosts = await startApiHosts();
  // An engine does not start a command in a container while it receives files for it.
  for (const name of ['far', 'receiver'])
    await docker(`docker run -d --name ${name} --label openebs.node=two lab`);
});

afterAll(async () => {
  await closeAll(hosts);
  rmSync(folder, { recursive: true });
});

it.concurrent(
  'a container that says nothing for 15 minutes is still heard',
  async () => {
    const says = 'echo begin; sleep 900; echo end';
    await docker(`docker run -d --name silent --label openebs.node=two lab sh -c '${says}'`);
    const [log, waited, attached] = await Promise.all(
      ['logs -f', 'wait', 'exec far sh -c "sleep 900; echo late" #'].map((command) =>
        docker(`docker ${command} silent`),
      ),
    );
    expect(log).toBe('begin\nend');
    expect(waited).toBe('0');
    expect(attached).toBe('late');
  },
  1_200_000,
);

it.concurrent('an upload may take six minutes', async () => {
  const slowly = 'tar -c Slow | { head -c 700; sleep 360; cat; }';
  writeFileSync(join(folder, 'Slow'), 'x'.repeat(100_000));
  await docker(`${slowly} | docker cp - receiver:/`);
  expect(await docker('docker exec receiver cat Slow | wc -c')).toBe('100000');
});
