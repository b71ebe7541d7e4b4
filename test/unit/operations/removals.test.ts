import { expect, it } from 'vitest';
import type { DockerEvent } from '../../../src/docker/docker-event.js';
import type { SavedContainer } from '../../../src/docker/saved-container.js';
import { type Remover, removerOf } from '../../../src/operations/suspension/removals.js';
import { stub } from '../../support/stub.js';

const app = stub<SavedContainer>({ id: 'app', spec: { HostConfig: { NetworkMode: 'back' } } });

/** Reads `SECOND TYPE ACTION OBJECT`. */
function eventOf(text: string): DockerEvent {
  const [second = '', type = '', action = '', name = ''] = text.split(' ');
  const timeNano = String(Number(second) * 1e9);
  return { type, action, actorId: name, attributes: { name }, scope: 'local', timeNano };
}

const REMOVAL = '0 container destroy app';
const everyFiveSeconds = Array.from({ length: 14 }, (_, n) => `${String(5 * n + 5)} container destroy job`);

it.each<[string, string[], number, Remover]>([
  ['a prune', [REMOVAL, '0 container prune'], 1, 'prune'],
  ['a slow prune', [REMOVAL, '8 container destroy b', '16 container prune'], 900, 'prune'],
  ['a prune beside another project', [REMOVAL, '1 network destroy other', '2 container prune'], 3, 'prune'],
  ['a removal that may be part of a prune', [REMOVAL, '8 container destroy b'], 17, 'undecided'],
  ['docker rm', [REMOVAL], 11, 'user'],
  ['docker rm between two prunes', ['0 container prune', REMOVAL, '11 container prune'], 12, 'user'],
  ['docker rm on a busy host', [REMOVAL, ...everyFiveSeconds, '70 container prune'], 71, 'user'],
  ['docker rm before a prune of images', [REMOVAL, '1 image prune'], 11, 'user'],
  ['compose down before a prune', [REMOVAL, '0 network destroy back', '1 container prune'], 2, 'user'],
  ['an engine that has restarted', ['5 container destroy b'], 900, 'forgotten'],
])('recognizes %s', (_what, events, nowSeconds, remover) => {
  expect(removerOf(app, events.map(eventOf), nowSeconds * 1000)).toBe(remover);
});
