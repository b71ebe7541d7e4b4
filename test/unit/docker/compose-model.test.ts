/** The parser and the merge that the definition of a project and the cluster's socket share. */
import { expect, it } from 'vitest';
import { entriesOf, mergeComposeFiles } from '../../../src/docker/compose-model.js';

const webOf = (...services: string[]) => {
  const { model } = mergeComposeFiles(services.map((web) => `services: { web: ${web} }`));
  return entriesOf(model, 'services')[0]![1];
};

it('merges lists and mappings by name', () => {
  expect(
    webOf('{ environment: [A=1, B=2, C=3], labels: [a=1] }', '{ environment: { B: x, C: }, labels: }'),
  ).toMatchObject({
    environment: { A: '1', B: 'x', C: null },
    labels: { a: '1' },
  });
});

it('replaces a mount by its target, unless a variable hides that', () => {
  const earlier = '{ volumes: [a:/a, b:/b, "${C:-.}:/c", "${D:-.}:/d"] }';
  expect(webOf(earlier, '{ volumes: [{ source: new, target: /a }] }')['volumes']).toEqual([
    'b:/b',
    '${C:-.}:/c',
    '${D:-.}:/d',
    { source: 'new', target: '/a' },
  ]);
});

it('forgets the earlier files of a service after a tag of Compose', () => {
  expect(webOf('{ volumes: [a:/a] }', '{ volumes: !override [b:/b] }')['volumes']).toEqual(['b:/b']);
});

it('merges the documents of a file as it merges files', () => {
  const { isExact, model } = mergeComposeFiles(['a: 1\nb: 1\n---\nb: 2']);
  expect([isExact, model]).toEqual([true, { a: 1, b: 2, services: {} }]);
});

it.each(['a: !reset []', 'a: ['])('is not exact with %j', (text) => {
  expect(mergeComposeFiles(['a: 1']).isExact).toBe(true);
  expect(mergeComposeFiles(['a: 1', text]).isExact).toBe(false);
});
