import { expect, it } from 'vitest';
import type { NodeMessage } from '../../../../src/admin/messages.js';
import { findingsOf } from '../../../../src/admin/status/cluster-findings.js';
import type { ContainerProblem } from '../../../../src/cluster/state/node-records.js';
import { aliveNode } from '../../../support/messages.js';

function node(id: string, more: Partial<NodeMessage>): NodeMessage {
  return aliveNode(id, `host-${id}`, more);
}

function findings(here: readonly ContainerProblem[], there: Partial<NodeMessage> = {}): string[] {
  const etcd = { own: true, endpoints: [], usable: true, problem: null, answerMs: 3 };
  return findingsOf({
    health: { version: '0.1.0', node: 'a', cluster: 'c', healthy: true, problems: {}, containers: here },
    cluster: { id: 'c', createdAt: null, node: 'a', etcd },
    nodes: { nodes: [node('a', { self: true, containers: here }), node('b', there)], problem: null },
    volumes: { volumes: [] },
  })
    .filter(({ object }) => object.startsWith('container '))
    .map(({ level, object, what, todo }) => `${level} ${object}: ${what} | ${todo}`);
}

const waiting = { name: 'app', kind: 'waiting', cause: 'volume db' };

it('names a waiting container once, with what it waits for and how to cancel', () => {
  expect(findings([waiting])).toEqual([
    'wrong container app: waits for volume db | to keep it stopped, run: docker update --restart no app',
  ]);
});

it('names the containers of other hosts, and skips kinds that it does not know', () => {
  const containers = [
    { name: 'old', kind: 'held back', cause: 'another host has used its volume db meanwhile' },
    { name: 'web', kind: 'dead device', cause: 'the device of its volume www failed' },
    { name: 'new', kind: 'of a newer version', cause: '' },
  ];
  expect(findings([], { containers })).toEqual([
    'wrong container web: on host host-b: gets I/O errors: the device of its volume www failed | run on host host-b: docker restart web',
    expect.stringMatching(/^note container old: on host host-b: .*does not start it: another host has used/),
  ]);
});

it('does not repeat the last report of a host that is unavailable', () => {
  expect(findings([], { state: 'unavailable', containers: [waiting] })).toEqual([]);
});
