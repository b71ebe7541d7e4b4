/** The lint lets a service import only the fronts of the services before it. */
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

const allowed = {
  'second/value.ts': "import { a } from '../first/front.js';",
  'second/own.ts': "import { a } from './parts/inner.js';",
  'second/cli/value.ts': "import { a } from '../../first/cli/front.js';",
  'second/cli/type.ts': "import type { A } from '../../first/front.js';",
};
const forbidden = {
  'second/inner.ts': "import { a } from '../first/plugin.js';",
  'second/type.ts': "import type { A } from '../first/plugin.js';",
  'second/inline-type.ts': "type A = import('../first/plugin.js').A;",
  'second/export.ts': "export { a } from '../first/plugin.js';",
  'second/nested.ts': "import { a } from '../first/parts/front.js';",
  'second/of-command.ts': "import { a } from '../first/cli/front.js';",
  'second/cli/lazy.ts': "await import('../../first/cli/list.js');",
  'second/cli/package.ts': "import { a } from '../../first/front.js';",
  'first/later.ts': "import { a } from '../second/front.js';",
};
const others = {
  'list.ts': "import('./first/index.js'); import('./second/index.js');",
  'first/front.ts': "import { z } from 'zod';",
};

it('reports each way around a front, and nothing else', () => {
  const top = mkdtempSync(path.join(tmpdir(), 'lint-'));
  onTestFinished(() => {
    rmSync(top, { recursive: true });
  });
  const write = (file: string, text: string) => {
    mkdirSync(path.dirname(path.join(top, file)), { recursive: true });
    writeFileSync(path.join(top, file), text);
  };
  // The rule finds src/ by its own path.
  cpSync('plugin/dev', path.join(top, 'plugin/dev'), { recursive: true });
  const config = {
    jsPlugins: ['./plugin/dev/lint-rules.js'],
    categories: { correctness: 'off' },
    rules: { 'openebs/layers': 'error' },
  };
  write('.oxlintrc.json', JSON.stringify(config));
  write('package.json', '{ "type": "module" }');
  for (const [file, text] of Object.entries({ ...allowed, ...forbidden, ...others }))
    write(`src/services/${file}`, text);

  const command = [path.resolve('node_modules/oxlint/bin/oxlint'), '--format', 'unix', 'src'];
  const { stdout } = spawnSync(process.execPath, command, { cwd: top, encoding: 'utf8' });
  const reported = Array.from(stdout.matchAll(/^src\/services\/(\S+?):/gm), ([, file = '']) => file);
  expect(reported.toSorted()).toEqual(Object.keys(forbidden).toSorted());
});
