import { createServer, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { RegistryBackend } from '../../../../../src/registrator/backends/backend.js';
import { ConsulAgent } from '../../../../../src/registrator/backends/consul/agent.js';
import { ConsulBackend } from '../../../../../src/registrator/backends/consul/consul-backend.js';
import { matchGliderlabsServices } from '../../../../../src/registrator/backends/consul/registration.js';
import { type LogLines, createLogLines } from '../../../../support/log-lines.js';

// A fake agent with failures that a real one cannot produce on request. test/contract/ uses a real agent.
let agent: Server;
let address: string;
let calls: string[];
/** Service ID -> the failure of its calls. */
let failing: Map<string, { status: number; text: string } | 'hang' | 'slow'>;
let listing: string | undefined;
let services: Map<string, object>;
let bodies: string[];
let backend: RegistryBackend;
let lines: LogLines;

beforeEach(async () => {
  calls = [];
  bodies = [];
  failing = new Map();
  listing = undefined;
  services = new Map();
  agent = createServer((request, response) => {
    const path = new URL(request.url ?? '', 'http://agent').pathname;
    let body = '';
    request.on('data', (chunk: Buffer) => (body += chunk.toString()));
    request.on('end', () => {
      if (path === '/v1/agent/services')
        response.end(listing ?? JSON.stringify(Object.fromEntries(services)));
      else answer(path, body, response);
    });
  });
  await new Promise<void>((listening) => agent.listen(0, '127.0.0.1', listening));
  address = `http://127.0.0.1:${String((agent.address() as AddressInfo).port)}`;
  lines = createLogLines();
  backend = new ConsulBackend({
    agent: new ConsulAgent({ address }),
    owner: 'one',
    log: lines.log,
    retryMinMs: 50,
  });
});

function answer(path: string, body: string, response: ServerResponse): void {
  const given = body === '' ? null : (JSON.parse(body) as { ID: string; Name: string; Meta: object });
  bodies.push(body);
  const id = given?.ID ?? decodeURIComponent(path.split('/').at(-1) ?? '');
  calls.push(`${given ? 'register' : 'deregister'} ${id}`);
  const failure = failing.get(id);
  if (failure === 'hang') return;
  if (failure === 'slow') {
    failing.delete(id);
    setTimeout(() => {
      answer(path, body, response);
    }, 100);
    return;
  }
  if (failure) response.writeHead(failure.status).end(failure.text);
  else {
    if (given) services.set(id, { Service: given.Name, Meta: given.Meta });
    else services.delete(id);
    response.end();
  }
}

afterEach(async () => {
  await backend.close('hand-over');
  agent.closeAllConnections();
  agent.close();
});

function want(...ids: string[]): void {
  const value = JSON.stringify({ Name: 'web' });
  for (const id of ids)
    backend.want(`consul:/${id}`, { value, merge: 'min', overwrite: false, source: 'test' });
}

describe('the Consul backend', () => {
  it('retries a removal that Consul rejects, and closes only after it succeeds', async () => {
    want('a');
    await expect.poll(() => services.size).toBe(1);
    failing.set('a', { status: 500, text: 'No cluster leader' });
    setTimeout(() => {
      failing.clear();
    }, 300);
    await backend.close('withdraw');
    expect([...services.keys()]).toEqual([]);
  });

  it('removes a service that becomes unwanted while it is being registered', async () => {
    backend.complete(() => true);
    failing.set('a', 'slow');
    want('a');
    await expect.poll(() => calls).toEqual(['register a']);
    backend.want('consul:/a', null);
    await expect.poll(() => calls).toEqual(['register a', 'register a', 'deregister a']);
    expect(services.size).toBe(0);
  });

  it('retries a failed service at the next check of all services, and updates the others meanwhile', async () => {
    await backend.close('hand-over');
    backend = new ConsulBackend({
      agent: new ConsulAgent({ address }),
      owner: 'one',
      log: lines.log,
      resyncMs: 300,
    });
    failing.set('bad', { status: 500, text: 'No cluster leader' });
    want('bad', 'a');
    await expect.poll(() => [...services.keys()]).toEqual(['a']);
    for (const id of ['b', 'c', 'd']) {
      want(id);
      await delay(100);
    }
    await delay(1_000);
    expect([...services.keys()]).toEqual(['a', 'b', 'c', 'd']);
    const tries = calls.filter((call) => call === 'register bad').length;
    expect(tries).toBeGreaterThan(2);
    expect(tries).toBeLessThan(20);
    expect(lines.lines).toMatchObject([
      { level: 'warn', key: 'consul:/bad', problem: 'HTTP 500, No cluster leader' },
    ]);
    failing.clear();
    await expect.poll(() => services.has('bad')).toBe(true);
  });

  it('updates the other services while the agent does not answer for one', async () => {
    failing.set('bad', 'hang');
    want('bad', ...Array.from({ length: 50 }, (_, index) => String(index)));
    await expect.poll(() => services.size).toBe(50);
    await expect.poll(() => backend.stats().failures, { timeout: 10_000 }).toBe(1);
    want('late');
    await expect.poll(() => services.has('late'), { timeout: 10_000 }).toBe(true);
  });

  it('takes over the services of an earlier registrator on this host, on request', async () => {
    const left = [
      'host:web:80',
      'host:runs:80',
      'host:gone:53:udp',
      'host:by:hand',
      'other:web:80',
      'chosen',
      'host:marked:1',
    ];
    for (const id of left) services.set(id, { Service: 'old', Meta: {} });
    services.set('host:marked:1', { Service: 'old', Meta: { 'openebs-owner': 'two' } });
    want('host:web:80');
    backend.complete();
    await backend.settled();
    expect(services.size).toBe(7);
    expect(backend.stats().foreign).toEqual(['consul:/host:web:80']);
    await backend.close('hand-over');

    const isFormer = matchGliderlabsServices('host', (container) => container === 'runs');
    backend = new ConsulBackend({
      agent: new ConsulAgent({ address }),
      owner: 'one',
      isFormer,
      log: lines.log,
    });
    want('host:web:80');
    await backend.settled();
    expect(services.size).toBe(7);
    backend.complete();
    await backend.settled();
    expect([...services.keys()]).toEqual([
      'host:web:80',
      'host:runs:80',
      'host:by:hand',
      'other:web:80',
      'chosen',
      'host:marked:1',
    ]);
    expect(services.get('host:web:80')).toMatchObject({ Service: 'web', Meta: { 'openebs-owner': 'one' } });
  });

  it('registers a service again, with the status critical, after the agent has removed it because it was critical', async () => {
    const value = JSON.stringify({
      Name: 'web',
      Check: { TCP: 'x', Status: 'passing', DeregisterCriticalServiceAfter: '1m' },
    });
    backend.want('consul:/a', { value, merge: 'min', overwrite: false, source: 'test' });
    want('b');
    await backend.settled();
    expect(bodies.at(-1)).not.toContain('"critical"');
    services.delete('a');
    want('c');
    backend.complete();
    await backend.settled();
    expect(bodies.find((body) => body.includes('"critical"'))).toContain('"ID":"a"');
  });

  it('regards a service as removed if the agent does not know it', async () => {
    want('a');
    await backend.settled();
    failing.set('a', { status: 404, text: 'Unknown service ID "a". Ensure that the service ID is passed.' });
    const said = JSON.stringify(Object.fromEntries(services));
    listing = said;
    backend.want('consul:/a', null);
    await backend.settled();
    expect(backend.stats()).toMatchObject({ writes: 2, failures: 0 });
  });

  it('removes an unwanted service even if its source is unknown at that moment', async () => {
    want('a', 'b');
    backend.complete(() => true);
    await backend.settled();
    backend.want('consul:/a', null);
    await backend.settled();
    expect([...services.keys()]).toEqual(['b']);
    expect(backend.stats().wanted).toBe(1);
  });

  it('keeps the sidecar proxies of registered services, and removes all other sidecar proxies', async () => {
    want('a');
    backend.complete();
    await backend.settled();
    services.set('a-sidecar-proxy', { ...services.get('a') });
    services.set('b-sidecar-proxy', { ...services.get('a') });
    backend.complete();
    await backend.settled();
    expect([...services.keys()]).toEqual(['a', 'a-sidecar-proxy']);
  });

  it('writes nothing while it cannot list the services', async () => {
    listing = '<html>';
    want('a');
    await expect.poll(() => backend.stats().failures).toBeGreaterThan(2);
    expect(calls).toEqual([]);
    expect(lines.lines).toHaveLength(1);
    listing = undefined;
    await backend.settled();
    expect(calls).toEqual(['register a']);
  });
});
