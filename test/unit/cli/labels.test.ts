import { expect, it } from 'vitest';
import { parseLabelChanges } from '../../../src/cli/node-settings.js';

it.each([
  [['a=b'], { a: 'b' }],
  [['a=b=c', 'd='], { a: 'b=c', d: '' }],
  [['a-'], { a: null }],
  [['a-=b'], { 'a-': 'b' }],
  [['a--'], { 'a-': null }],
])('"host label" parses the labels %j', (texts, labels) => {
  expect(parseLabelChanges(texts)).toEqual(labels);
});

it.each([
  [['a'], 'invalid label "a": use KEY=VALUE to set it, or KEY- to remove it'],
  [['=b'], 'invalid label "=b": use KEY=VALUE to set it, or KEY- to remove it'],
  [['-'], 'invalid label "-": use KEY=VALUE to set it, or KEY- to remove it'],
  [['a=b', 'a-'], 'label "a" is given more than once'],
])('"host label" rejects the labels %j', (texts, message) => {
  expect(() => parseLabelChanges(texts)).toThrow(expect.objectContaining({ exitCode: 2, message }) as Error);
});
