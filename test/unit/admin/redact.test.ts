import { describe, expect, it } from 'vitest';
import { redact, redactText } from '../../../src/admin/redact.js';

describe('redact', () => {
  it('replaces secrets at any depth and keeps the rest', () => {
    const value = {
      chapUser: 'u',
      chapSecret: 'x',
      list: [{ password: 'x', secrets: 'a pool', deep: { credentials: { sshKey: 'x' } } }],
      none: null,
      n: 1,
    };
    expect(redact(value)).toEqual({
      chapUser: 'u',
      chapSecret: '[redacted]',
      list: [{ password: '[redacted]', secrets: 'a pool', deep: { credentials: '[redacted]' } }],
      none: null,
      n: 1,
    });
  });

  it('hides text that is not JSON', () => {
    expect(redactText('{"chapSecret":"x"')).toBe('[not JSON]');
    expect(redactText('{"chapSecret":"x"}')).toEqual({ chapSecret: '[redacted]' });
  });
});
