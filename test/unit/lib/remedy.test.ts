import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { advice, command, commandLineOf, joinAdvice, onHost } from '../../../src/lib/remedy.js';

it('keeps each value in one word, and takes only capitals of the template for blanks', () => {
  expect(command`docker openebs resize ${'DB'} SIZE -o pool=${'a b'} ${['-p', 'c d']} ${[]}`).toEqual({
    command: ['docker', 'openebs', 'resize', 'DB', 'SIZE', '-o', 'pool=a b', '-p', 'c d'],
    blanks: ['SIZE'],
  });
});

it.each(['/srv/my files', "it's", '$HOME', 'a;b', '*', '', 'app:/data'])(
  'prints %j so that a shell reads it back',
  (word) => {
    const line = commandLineOf(command`printf ${'[%s]'} ${word}`);
    expect(execFileSync('sh', ['-c', line], { encoding: 'utf8' })).toBe(`[${word}]`);
  },
);

it('collects the remedies of a text in their order, with their hosts', () => {
  const [start, stop] = [command`docker start db`, onHost('b', command`docker stop db`)];
  expect(joinAdvice([advice`run "${start}"`, '', advice`Or on ${'b'}: ${onHost('a', stop)}`])).toEqual({
    todo: 'run "docker start db". Or on b: docker stop db',
    remedies: [start, { command: ['docker', 'stop', 'db'], host: 'b' }],
  });
});
