import { hash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { formatToken, newTokenId, parseToken } from '../../../../src/cluster/join/token-text.js';
import { newSecret } from '../../../../src/lib/secrets.js';

const token = {
  addresses: ['10.0.0.1:23792', '[2001:db8::1]:23792'],
  authority: hash('sha256', 'an authority'),
  id: newTokenId(),
  secret: newSecret(),
};

describe('a join token', () => {
  it('is parsed as it was written, even with spaces around it', () => {
    expect(parseToken(`  ${formatToken(token)}\n`)).toEqual(token);
  });

  it('contains no characters that a shell interprets', () => {
    expect(formatToken(token)).toMatch(/^[A-Za-z0-9_-]+$/);
  });

  it('is rejected if any character is missing or changed, and the message does not contain it', () => {
    const text = formatToken(token);
    for (let at = 0; at < text.length; at++) {
      const other = text[at] === 'x' ? 'y' : 'x';
      for (const wrong of [
        text.slice(0, at) + text.slice(at + 1),
        text.slice(0, at) + other + text.slice(at + 1),
      ]) {
        const failure = attempt(wrong);
        expect(failure).toMatch(
          /^invalid join token: it (does not start|is incomplete|is from another version)/,
        );
        expect(failure).not.toContain(text.slice(30, 60));
      }
    }
  });

  it.each([
    ['', 'does not start with'],
    ['SWMTKN-1-abc', 'does not start with'],
    ['openebs-join-2-abc-12345678', 'from another version'],
    [formatToken({ ...token, secret: 'short' }), 'its content is wrong'],
    [formatToken({ ...token, authority: 'zz' }), 'its content is wrong'],
  ])('is rejected: %j', (text, why) => {
    expect(attempt(text)).toContain(why);
  });
});

function attempt(text: string): string {
  try {
    parseToken(text);
  } catch (reason) {
    return (reason as Error).message;
  }
  throw new Error(`${text} was accepted`);
}
