import { describe, expect, it } from 'vitest';
import type { HostAnswers } from '../../../../src/cluster/docker-api/api-proxy.js';
import { answerList } from '../../../../src/cluster/docker-api/lists.js';
import { parseRequest } from '../../../../src/cluster/docker-api/request.js';
import type { Ctx } from '../../../../src/context.js';
import { imitation, ownContainer } from '../../../fakes/own-container.js';
import { stub } from '../../../support/stub.js';

const here = { node: 'n1', name: 'one', peer: null };
// The cast: the code only asks whether a host has a peer.
const there = { node: 'n2', name: 'two', peer: {} as never };
const ctx = stub<Ctx>({});

/** Asks for a list while the engines answer this; null: the host does not answer. */
async function list(url: string, answers: readonly (object | null)[], userAgent = 'Docker-Client/28') {
  const hosts = [here, there];
  const found = answers.flatMap((answer, index) =>
    answer === null ? [] : [{ host: hosts[index]!, status: 200, text: JSON.stringify(answer) }],
  );
  const missing = answers.flatMap((answer, index) =>
    answer === null ? [{ host: hosts[index]!, reason: 'host two is unavailable' }] : [],
  );
  const proxy = {
    askAll: () => Promise.resolve({ found, missing } satisfies HostAnswers),
    hosts: () => hosts,
  };
  const lookup = { remember: () => undefined };
  const request = parseRequest(`GET ${url} HTTP/1.1\r\nUser-Agent: ${userAgent}`);
  // The casts: a list needs only these two parts, and each test says which shape it expects.
  const { text } = await answerList(ctx, { proxy, lookup } as never, request);
  return JSON.parse(text) as never;
}

const container = (Id: string, name: string, Created = 1) => ({ Id, Names: [`/${name}`], Created });
const names = (list: readonly { Names: string[] }[]) => list.map(({ Names }) => Names[0]);

describe('the containers of all hosts', () => {
  it('are sorted by age, and have their host behind a name that exists twice', async () => {
    const found = await list('/containers/json', [
      [container('1', 'web', 5), container('2', 'db', 3)],
      [container('3', 'web', 4)],
    ]);
    expect(names(found)).toEqual(['/web@one', '/web@two', '/db']);
  });

  it('keep the names of links', async () => {
    const linked = { ...container('1', 'db'), Names: ['/web/db', '/db'] };
    expect(await list('/containers/json', [[linked], [container('2', 'db')]])).toMatchObject([
      { Names: ['/web/db', '/db@one'] },
      { Names: ['/db@two'] },
    ]);
  });

  it('do not include the containers of the plugin', async () => {
    const target = { ...container('1', 'openebs-target-v1'), ...ownContainer('openebs-target-v1') };
    expect(names(await list('/containers/json', [[target, container('2', 'web')], []]))).toEqual(['/web']);
  });

  it('include one whose image has the labels of the plugin', async () => {
    const copy = { ...container('1', 'openebs-x'), ...imitation('openebs-x', { 'openebs.role': 'target' }) };
    expect(names(await list('/containers/json', [[copy], []]))).toEqual(['/openebs-x']);
  });

  it('are limited together', async () => {
    const answers = [[container('1', 'a', 5)], [container('2', 'b', 6)]];
    expect(names(await list('/containers/json?limit=1', answers))).toEqual(['/b']);
  });

  it('have one line for a host that does not answer, but not for programs', async () => {
    const answers = [[container('1', 'web')], null];
    expect(names(await list('/containers/json', answers))).toEqual(['/web', '/@two']);
    expect(names(await list('/containers/json', answers, 'docker-sdk-python/7'))).toEqual(['/web']);
    expect(names(await list('/containers/json?filters=%7B%7D', answers))).toEqual(['/web']);
  });
});

it('the volumes of the plugin are listed once, and local ones with their host if the name exists twice', async () => {
  const volumes = (...found: string[][]) => ({
    Volumes: found.map(([Driver, Name]) => ({
      Driver,
      Name,
      Scope: Driver === 'local' ? 'local' : 'global',
    })),
  });
  const found = await list('/volumes', [
    volumes(['openebs', 'db'], ['local', 'cache']),
    volumes(['openebs', 'db'], ['local', 'cache'], ['local', 'other']),
  ]);
  expect(found).toMatchObject({
    Volumes: [{ Name: 'db' }, { Name: 'cache@one' }, { Name: 'cache@two' }, { Name: 'other' }],
  });
});

it('the networks that every engine has are listed once', async () => {
  const networks = (...found: string[][]) => found.map(([Id, Name]) => ({ Id, Name }));
  const found = await list('/networks', [
    networks(['1', 'bridge'], ['2', 'shop']),
    networks(['3', 'bridge'], ['4', 'shop'], ['5', 'other']),
  ]);
  expect(found).toMatchObject([{ Id: '1' }, { Name: 'shop@one' }, { Name: 'shop@two' }, { Name: 'other' }]);
  // Compose would not find an external network otherwise.
  const forCompose = await list('/networks', [networks(['2', 'shop']), networks(['4', 'shop'])], 'compose/5');
  expect(forCompose).toEqual([{ Id: '2', Name: 'shop' }]);
});

it('the sums in "docker info" are those of all hosts, and a host that does not answer is a warning', async () => {
  const info = { Containers: 2, NCPU: 4, Name: 'one', Warnings: null };
  expect(await list('/info', [info, { ...info, Name: 'two' }])).toMatchObject({
    Containers: 4,
    NCPU: 8,
    Name: 'one',
  });
  expect(await list('/info', [info, null])).toMatchObject({
    Warnings: ['WARNING: openebs: host two is unavailable'],
    OpenebsMissingHosts: ['host two is unavailable'],
  });
});
