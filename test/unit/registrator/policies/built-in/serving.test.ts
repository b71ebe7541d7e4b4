import { expect, it } from 'vitest';
import { dnsEntry } from '../../../../../src/registrator/policies/built-in/serving.js';

it('makes a DNS name of a label that an image has filled with hyphens', () => {
  const [key] = dnsEntry(`--a${'-'.repeat(1_000_000)}b--.internal`, 'id', {});
  expect(key).toMatch(/^\/skydns\/internal\/a-+[0-9a-f]+\/id$/);
});
