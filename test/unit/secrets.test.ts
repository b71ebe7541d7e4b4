/**
 * The short form of campaign/monitoring/secrets.test.ts: no text with the marker passes the code that decides
 * what leaves a host.
 */
import { expect, it } from 'vitest';
import { endpoint } from '../../src/config/values.js';
import { parseOptions } from '../../src/config/volume-options/options.js';
import { recordOf } from '../../src/registrator/journal-records.js';
import { objects } from '../../src/registrator/policies/built-in/objects.js';
import { services } from '../../src/registrator/policies/built-in/services.js';
import { skydns } from '../../src/registrator/policies/built-in/skydns.js';
import { createInstance, keysOf, policySubjectOf } from '../../src/registrator/policies/policy.js';
import { publicEvent } from '../../src/registrator/public-events.js';
import { MARKED_LABELS, MARKED_VARIABLES, MARKER } from '../support/marker.js';
import { stub } from '../support/stub.js';

const node = { id: 'n1', hostname: 'web1', address: '10.0.0.1' };
const container = {
  Name: '/shop-app-1',
  Path: MARKER,
  Args: [MARKER],
  Config: {
    Image: 'app',
    Hostname: 'app',
    Env: Object.entries(MARKED_VARIABLES).map((pair) => pair.join('=')),
    Labels: MARKED_LABELS,
    Cmd: [MARKER],
    Entrypoint: [MARKER],
    Healthcheck: { Test: ['CMD', MARKER] },
  },
  State: { Running: true, Error: MARKER, Health: { Status: 'healthy', Log: [{ Output: MARKER }] } },
  HostConfig: { LogConfig: { Config: { url: MARKER } } },
  NetworkSettings: {
    Ports: { '80/tcp': [{ HostIp: '0.0.0.0', HostPort: '8080' }] },
    Networks: { bridge: { IPAddress: '172.17.0.2', DriverOpts: { key: MARKER } } },
  },
};
const other = {
  Name: 'shop_app',
  Driver: 'local',
  Labels: MARKED_LABELS,
  Options: { o: `password=${MARKER}` },
};

it.each([
  [services, 'container', container],
  [skydns, 'container', container],
  [objects, 'container', container],
  [objects, 'image', container],
  [objects, 'volume', other],
  [objects, 'network', other],
  [objects, 'daemon', { ...other, HttpProxy: MARKER }],
] as const)('a policy with its defaults publishes and says no marker (%#)', async (policy, kind, inspect) => {
  const said: string[] = [];
  const say = (text: string) => said.push(text);
  const remarks = { problem: say, expected: say, ifTaken: () => undefined };
  const subject = policySubjectOf(kind, 'c1', inspect, node);
  const keys = keysOf(await createInstance(policy, 'test', {}).run(subject, remarks));
  expect(keys.size).toBe(1);
  expect(JSON.stringify([...keys, said])).not.toContain(MARKER);
});

it.each(['container', 'image', 'daemon'])('the record of an event of a %s has no marker', (type) => {
  const event = { type, action: `exec_start: ${MARKER}`, actorId: 'c1', scope: 'local', timeNano: '1' };
  const record = recordOf('n1', publicEvent({ ...event, attributes: MARKED_LABELS }));
  expect(Object.keys(record.attributes)).toEqual(Object.keys(MARKED_LABELS));
  expect(JSON.stringify(record)).not.toContain(MARKER);
});

it('the errors for an option of another driver, and for a URL with a login, have no marker', () => {
  const withoutMarker = (text: string) => new RegExp(`^(?!.*${MARKER}).*${text}`, 's');
  expect(() => parseOptions({ o: `password=${MARKER}` }, stub({}))).toThrow(withoutMarker('no option "o"'));
  expect(() => endpoint(`https://bob:${MARKER}@etcd:2379`)).toThrow(withoutMarker('is not allowed'));
});
