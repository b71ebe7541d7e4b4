import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';

it('"policy test" writes a long result completely to a pipe', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'policy-output-'));
  const [policy, input] = [join(directory, 'long.js'), join(directory, 'container.json')];
  writeFileSync(
    policy,
    `export const container = () => Object.fromEntries(Array.from({ length: 500 }, (_, n) => ['/k/' + n, 'x'.repeat(1000)]));`,
  );
  writeFileSync(input, JSON.stringify([{ Id: 'c1', Name: '/web', Config: {}, State: { Running: true } }]));
  const words = ['policy', 'test', policy, '--input', input, '--format', 'json'];
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ['--import', 'tsx', 'src/registrator/standalone/main.ts', ...words],
    { maxBuffer: 2 ** 24 },
  );
  expect(stdout.length).toBeGreaterThan(500_000);
  expect(() => JSON.parse(stdout) as unknown).not.toThrow();
  rmSync(directory, { recursive: true });
});
