import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { whileServed } from '../../../src/cli/install/archive.js';

it('serves the plugin only to a caller who knows its secret name', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'archive-'));
  onTestFinished(() => {
    rmSync(folder, { recursive: true });
  });
  writeFileSync(join(folder, 'sha256-1'), 'layer');
  const archive = { folder, manifest: Buffer.from('{"mediaType":"a/b"}'), settings: [], layers: [] };
  const answers: string[] = [];
  await whileServed(archive, async (reference) => {
    const [, address, name] = /^([^/]+)\/(.+):release$/.exec(reference)!;
    for (const repository of [name!, 'openebs', 'guess/openebs']) {
      const answer = await fetch(`http://${address!}/v2/${repository}/blobs/sha256:1`);
      answers.push(`${String(answer.status)} ${await answer.text()}`);
    }
  });
  expect(answers).toEqual(['200 layer', '404 ', '404 ']);
});
