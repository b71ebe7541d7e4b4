/** The texts are those of real engines. */
import { expect, it } from 'vitest';
import { startFailureOf } from '../../../src/docker/container-state.js';

it.each([
  ['network k8alg70k2ogqhkhellj3czz2v not found', 'network'],
  ['could not find a network matching network mode proxy: network proxy not found', 'network'],
  ['Bind for 0.0.0.0:80 failed: port is already allocated', null],
  ['exec: "web": executable file not found in $PATH', null],
])('says why a start has failed: %s', (error, failure) => {
  expect(startFailureOf(error)).toBe(failure);
});
