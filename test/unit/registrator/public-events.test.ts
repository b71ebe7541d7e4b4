import { expect, it } from 'vitest';
import { publicEvent } from '../../../src/registrator/public-events.js';

const ID = 'a'.repeat(64);

it.each(['container', 'image', 'daemon', 'volume', 'network', 'service', 'a type of tomorrow'])(
  'keeps only the names of unknown attributes in an event of the type %s',
  (type) => {
    const names = [
      'DB_PASS',
      'tier',
      'caddy.basicauth.bob',
      'com.docker.compose.config-hash',
      'com.docker.compose.hook.pre_stop',
      'openebs.anything',
      'constructor',
      '__proto__',
    ];
    const withValue = (value: string) => ({
      name: 'web',
      ...Object.fromEntries(names.map((one) => [one, value])),
    });
    const { attributes } = publicEvent({ type, action: 'create', attributes: withValue('hunter2') });
    expect(Object.entries(attributes)).toEqual(Object.entries(withValue('[redacted]')));
  },
);

it.each([
  ['container', { name: 'web', image: 'nginx:1', exitCode: '137', signal: '9', oldName: '/w', execID: ID }],
  [
    'container',
    {
      'com.docker.compose.project': 'shop',
      'com.docker.compose.service': 'db',
      'com.docker.compose.project.working_dir': '/srv/my shop',
      'openebs.role': 'target',
      'openebs.volume': 'secrets',
    },
  ],
  ['volume', { driver: 'openebs', container: ID, destination: '/data', 'read/write': 'true' }],
  ['volume', { reclaimed: '0' }],
  ['network', { name: 'front', type: 'bridge', container: ID }],
  ['service', { name: 'web', 'replicas.old': '1', 'replicas.new': '2' }],
])('keeps what the engine and Compose say about a %s', (type, attributes) => {
  expect(publicEvent({ type, action: 'die', attributes }).attributes).toEqual(attributes);
});

it('does not take a label for an attribute of the engine with the same name', () => {
  const names = ['signal', 'exitCode', 'execID', 'oldName', 'driver', 'type', 'container', 'reclaimed'];
  const attributes = {
    ...Object.fromEntries(names.map((name) => [name, 'hunter2'])),
    'com.docker.compose.project.config_files': 'https://hunter2@git.example/shop.git',
  };
  expect(JSON.stringify(publicEvent({ type: 'container', action: 'start', attributes }))).not.toContain(
    'hunter2',
  );
});

it.each([
  ['exec_create: mysql -phunter2', 'exec_create'],
  ['exec_start: /notify/hunter2 ', 'exec_start'],
  ['health_status: hunter2 was refused', 'health_status'],
  ['health_status: unhealthy', 'health_status: unhealthy'],
  ['start', 'start'],
])('has no command or output in the action %s', (action, kept) => {
  expect(publicEvent({ type: 'container', action, attributes: {} }).action).toBe(kept);
});
