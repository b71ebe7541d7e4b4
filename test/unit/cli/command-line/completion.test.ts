import { execFileSync } from 'node:child_process';
import { describe, expect, it } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { scripts } from '../../../../src/cli/command-line/completion-scripts.js';
import { complete, socketOf } from '../../../../src/cli/command-line/completion.js';
import { commandTableOf } from '../../../../src/cli/commands/all.js';

const node = (id: string, hostname: string) => ({ id, hostname });
const answers: Readonly<Record<string, unknown>> = {
  '/v1/volumes': { volumes: [{ name: 'db' }, { name: 'data' }, { name: 'web' }] },
  '/v1/nodes': { nodes: [node('ID1', 'a'), node('ID2', 'same'), node('ID3', 'same')] },
  '/v1/cluster/tokens': { tokens: [{ id: 't1' }, { id: 't2' }] },
  '/v1/cluster/state-backups': { backups: [{ file: '/b/1' }] },
};
const admin = adminClientOf(({ path }) => Promise.resolve(answers[path]));
const table = commandTableOf([]);
const silent = { get: () => Promise.reject(new Error('no answer')) };

async function texts(
  words: readonly string[],
  from: Parameters<typeof complete>[2] = admin,
): Promise<string[]> {
  const lines = (await complete(table, words, from)).split('\n');
  expect(lines.at(-1)).toBe('');
  return lines.slice(0, -1).map((line) => line.split('\t')[0] ?? '');
}

describe('completion', () => {
  it.each([
    [
      [''],
      'cluster completion context dashboard doctor events explain host install logs notify operation placement pool set status version volume :4'.split(
        ' ',
      ),
    ],
    [['v'], ['version', 'volume', ':4']],
    [
      ['volume', ''],
      ['adopt', 'forget', 'inspect', 'ls', 'resize', 'restore', 'rm', 'update', ':4'],
    ],
    [
      ['volume', 'inspect', 'd'],
      ['db', 'data', ':4'],
    ],
    [
      ['volume', 'inspect', 'db', 'd'],
      ['data', ':4'],
    ],
    [
      ['volume', 'inspect', '--format', 'json', ''],
      ['db', 'data', 'web', ':4'],
    ],
    [['volume', 'ls', ''], [':4']],
    [
      ['volume', 'ls', '--qu'],
      ['--quiet', ':4'],
    ],
    [
      ['volume', 'ls', '--format', ''],
      ['table', 'json', ':4'],
    ],
    [
      ['--format', 'json', 'vol'],
      ['volume', ':4'],
    ],
    [
      ['node', 'inspect', ''],
      ['a', 'same-ID2', 'same-ID3', ':4'],
    ],
    [
      ['events', '--host', ''],
      ['a', 'same-ID2', 'same-ID3', ':4'],
    ],
    [
      ['events', '--type', 'c'],
      ['container', ':4'],
    ],
    [['events', '--since', ''], [':4']],
    [['events', '--socket', '/r'], [':0']],
    [
      ['completion', ''],
      ['bash', 'zsh', ':4'],
    ],
    [['completion', 'bash', ''], [':4']],
    [
      ['cluster', 'token', ''],
      ['create', 'ls', 'rm', ':4'],
    ],
    [
      ['cluster', 'token', 'revoke', 't1', ''],
      ['t2', ':4'],
    ],
    [
      ['cluster', 'state-backup', ''],
      ['ls', 'restore', ':4'],
    ],
    [
      ['cluster', 'state-backup', 'restore', ''],
      ['/b/1', ':4'],
    ],
    [
      ['cluster', 'voters', ''],
      ['1', '3', '5', ':4'],
    ],
    [
      ['cluster', 'init', '--voters', ''],
      ['1', '3', '5', ':4'],
    ],
    [
      ['cluster', 'join', '--discovery', ''],
      ['token', 'static:', 'dns:', 'multicast', 'swarm', 'unix:', ':4'],
    ],
    [['cluster', 'join', ''], [':4']],
    [
      ['cluster', 'remove-node', 'a'],
      ['a', ':4'],
    ],
    [
      ['node', 'drain', '--undo', 's'],
      ['same-ID2', 'same-ID3', ':4'],
    ],
    [
      ['node', 'label', ''],
      ['a', 'same-ID2', 'same-ID3', ':4'],
    ],
    [['node', 'label', 'a', ''], [':4']],
    [['nothing', 'such', ''], [':4']],
  ])('suggests the possible words for %j', async (words, expected) => {
    expect(await texts(words)).toEqual(expected);
  });

  it('describes commands and options', async () => {
    expect(await complete(table, ['doc'], admin)).toMatch(/^doctor\tCheck whether this host/);
    expect(await complete(table, ['volume', 'ls', '-'], admin)).toContain(
      '--quiet\tOnly display names; with --deleted, IDs\n',
    );
  });

  it('finds the socket in an incomplete command line', () => {
    expect(socketOf(['volume', 'ls', '--socket', '/x', '--fo'])).toBe('/x');
    expect(socketOf(['volume', '--socket=/x', ''])).toBe('/x');
    expect(socketOf(['volume', '--socket'])).toBeUndefined();
    expect(socketOf(['volume'])).toBeUndefined();
  });

  it('suggests no names if the plugin does not answer', async () => {
    expect(await texts(['volume', 'inspect', ''], silent)).toEqual([':4']);
  });
});

/** Runs the completion in bash for these words, the last one unfinished. */
function completed(words: readonly string[], before = ''): string {
  const script = `
    docker() { printf '%s|' "$@" >&2; printf 'db\\ttext\\ndata\\n:4\\n'; }
    ${before}
    ${scripts.bash}
    COMP_WORDS=(${words.map((word) => `'${word}'`).join(' ')}); COMP_CWORD=${String(words.length - 1)}
    __docker_openebs docker 2>&1
    echo "reply:\${COMPREPLY[*]}"`;
  return execFileSync('bash', ['-c', script], { encoding: 'utf8' }).trim();
}

describe('the script for bash', () => {
  it('completes what follows docker openebs', () => {
    const asked = completed(['docker', 'openebs', 'volume', 'inspect', 'd']);
    expect(asked).toContain('reply:db data');
  });

  it('passes other docker commands to the previous completion', () => {
    const before = '_former() { COMPREPLY=(former); }; complete -F _former docker';
    expect(completed(['docker', 'ps', ''], before)).toBe('reply:former');
    expect(completed(['docker', 'openebs', ''], before)).toContain('reply:db data');
    expect(completed(['docker', 'ps', ''])).toBe('reply:');
  });

  it('can be loaded twice', () => {
    const before = `_former() { COMPREPLY=(former); }; complete -F _former docker; ${scripts.bash}`;
    expect(completed(['docker', 'ps', ''], before)).toBe('reply:former');
  });
});
