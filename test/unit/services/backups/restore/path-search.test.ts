import { expect, it } from 'vitest';
import { findPath } from '../../../../../src/services/backups/restore/path-search.js';
import { placeOf } from '../../../../fakes/services/backups/watch-cluster.js';

const at = (service: string, target: string) => ({ mounts: [{ service, target, isReadOnly: false }] });
const places = [
  placeOf('volume', 'shop_uploads', { key: '/srv/shop/uploads', ...at('web', '/data') }),
  placeOf('volume', 'shop_db', at('db', '/data')),
  placeOf('directory', '/mnt/media', at('web', '/data/media')),
  placeOf('directory', '/srv/shop/config', at('web', '/etc/shop')),
];

function find(typed: string, workingDirectory = '/root'): string {
  const { path, place } = findPath(places, { typed, directories: [workingDirectory, '/srv/shop'] });
  return `${place.source} ${path}`;
}

it.each([
  ['/srv/shop/uploads/17.txt', 'shop_uploads /17.txt'],
  ['uploads/17.txt', 'shop_uploads /17.txt'],
  ['./uploads/', 'shop_uploads /'],
  ['web:/data/17.txt', 'shop_uploads /17.txt'],
  ['db:/data/base', 'shop_db /base'],
  ['shop_db/base', 'shop_db /base'],
  ['/etc/shop/app.ini', '/srv/shop/config /app.ini'],
  ['/data/media/film', '/mnt/media /film'],
  ['uploads/../config/app.ini', '/srv/shop/config /app.ini'],
])('finds %s', (typed, expected) => {
  expect(find(typed)).toBe(expected);
});

it('prefers the working directory of the user', () => {
  expect(find('config', '/srv/shop/uploads')).toBe('shop_uploads /config');
});

it('names the choices for a path that two containers have, and the places for one that none has', () => {
  expect(() => find('/data/x')).toThrow('use one of /srv/shop/uploads/x, shop_db/x');
  expect(() => find('uploads2/x')).toThrow('its data is in /srv/shop/uploads, shop_db, /mnt/media');
});
