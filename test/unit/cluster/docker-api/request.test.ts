import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, expect, it } from 'vitest';
import {
  formatTarget,
  headFor,
  parseRequest,
  projectIn,
  readRequestHead,
} from '../../../../src/cluster/docker-api/request.js';

describe('the target of a request', () => {
  it.each([
    ['/v1.43/containers/web/logs?follow=1', ['1.43', 'containers', 'web', '/logs']],
    ['/containers/json', ['', 'containers', 'json', '']],
    ['/v1.43/containers/web%40two/json', ['1.43', 'containers', 'web@two', '/json']],
    ['/v1.43/images/team/redis:7/json', ['1.43', 'images', 'team', '/redis:7/json']],
    ['/_ping', ['', '_ping', '', '']],
    ['/v1.43/volumes', ['1.43', 'volumes', '', '']],
    ['/containers/%zz/json', ['', 'containers', '%zz', '/json']],
  ])('is read from %s', (url, wanted) => {
    const { version, collection, name, action } = parseRequest(`GET ${url} HTTP/1.1`);
    expect([version, collection, name, action]).toEqual(wanted);
  });

  it('can be written again with another name and version', () => {
    const target = parseRequest('POST /v1.52/containers/web%40two/exec?a=b%20c HTTP/1.1');
    expect(formatTarget({ ...target, name: 'web', version: '1.41' })).toBe(
      '/v1.41/containers/web/exec?a=b+c',
    );
  });

  it.each([
    ['a list, as old clients send it', { label: ['x=y', 'com.docker.compose.project=shop'] }, 'shop'],
    ['an object', { label: { 'com.docker.compose.project=shop': true } }, 'shop'],
    ['the label of any project', { label: ['com.docker.compose.project'] }, ''],
    ['no label', { name: ['shop'] }, ''],
  ])('tells the Compose project if its filters have %s', (_what, filters, project) => {
    const query = new URLSearchParams({ filters: JSON.stringify(filters) });
    expect(projectIn(parseRequest(`GET /containers/json?${query.toString()} HTTP/1.1`))).toBe(project);
  });
});

describe('the head of a request', () => {
  const head = 'POST /v1.43/containers/web@two/stop HTTP/1.1\r\nHost: docker\r\nConnection: keep-alive';

  it('is read from several packets, and the rest stays complete', async () => {
    const client = new PassThrough();
    const reading = readRequestHead(client);
    for (const part of [head, '\r\n', '\r\nbo', 'dy']) client.write(part);
    const found = await reading;
    expect(found?.head).toBe(head);
    client.end();
    expect(`${String(found?.rest)}${await text(client)}`).toBe('body');
  });

  it('ends with the first empty line, also if its lines end as an engine accepts them', async () => {
    const found = await readRequestHead(
      new PassThrough().end('GET /a HTTP/1.1\nHost: d\n\nGET /b HTTP/1.1\r\n\r\n'),
    );
    expect(String(found?.rest)).toBe('GET /b HTTP/1.1\r\n\r\n');
    expect(headFor(found?.head ?? '', null).toString()).toBe(
      'GET /a HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n',
    );
  });

  it('is missing if the client closes the connection before', async () => {
    expect(await readRequestHead(new PassThrough().end('GET'))).toBeNull();
  });

  it('lets the engine close the connection after its answer', () => {
    expect(headFor(head, '/v1.41/containers/web/stop').toString()).toBe(
      'POST /v1.41/containers/web/stop HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n',
    );
  });

  it('keeps the request for an upgrade', () => {
    const upgrade = 'POST /exec/1/start HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: tcp';
    expect(headFor(upgrade, null).toString()).toBe(
      'POST /exec/1/start HTTP/1.1\r\nUpgrade: tcp\r\nConnection: Upgrade, close\r\n\r\n',
    );
  });
});
