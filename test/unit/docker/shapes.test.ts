import fc from 'fast-check';
import { expect, it } from 'vitest';
import {
  containerShape,
  containerSpecShape,
  parseInspection,
  parseList,
} from '../../../src/docker/shapes.js';
import { saveContainer } from '../../../src/docker/saved-container.js';

const collections = ['containers', 'images', 'networks', 'plugins', 'volumes'] as const;

it.each(collections)('accepts any answer about %s', (collection) => {
  const field = fc.constantFrom('State', 'Config', 'HostConfig', 'Mounts', 'Labels', 'IPAM', 'Id');
  fc.assert(
    fc.property(fc.oneof(fc.jsonValue(), fc.dictionary(field, fc.jsonValue())), (answer) => {
      expect(parseInspection(collection, answer)).toBeTypeOf('object');
      expect(parseList(collection, collection === 'volumes' ? { Volumes: [answer] } : [answer])).toHaveLength(
        1,
      );
    }),
  );
});

it('gives empty values to the fields that an engine leaves out, or sets to null', () => {
  expect(containerShape.parse({ Mounts: null, State: { Health: null } })).toMatchObject({
    Name: '',
    Mounts: [],
    State: { Running: false, Health: { Status: '' } },
    NetworkSettings: { Networks: {} },
  });
  expect(parseList('volumes', { Volumes: null })).toEqual([]);
});

/** For an engine, null can mean the default, and an empty list none. */
const HostConfig = {
  Binds: null,
  MaskedPaths: [],
  ReadonlyPaths: null,
  Mounts: [{ Type: 'tmpfs', Target: '/tmp', TmpfsOptions: { Mode: 448 } }],
  PortBindings: { '80/tcp': [{ HostIp: '', HostPort: '8080' }], '81/tcp': null },
  RestartPolicy: { Name: 'on-failure', MaximumRetryCount: 3 },
  OfNewerEngine: { Nested: [1] },
};

it('neither adds to a request nor takes from it', () => {
  const body = `{"Entrypoint":"sh","Cmd":null,"Labels":{"__proto__":"x"},"HostConfig":${JSON.stringify(HostConfig)}}`;
  const parsed = containerSpecShape.parse(JSON.parse(body));
  expect(JSON.parse(JSON.stringify(parsed))).toStrictEqual(JSON.parse(body));
  expect(containerSpecShape.parse({})).toStrictEqual({});
});

it('a saved container has the fields that no shape knows', () => {
  const Config = { Image: 'app', Healthcheck: { Test: ['NONE'] }, OfNewerEngine: true };
  const { spec } = saveContainer(containerShape.parse({ Id: 'c1', Config, HostConfig }));
  expect(spec).toMatchObject(Config);
  expect(spec.HostConfig).toEqual(HostConfig);
});
