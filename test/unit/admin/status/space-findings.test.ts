import { expect, it } from 'vitest';
import type { NodeMessage, VolumeMessage } from '../../../../src/admin/messages.js';
import type { Documents } from '../../../../src/admin/status/finding.js';
import { spaceFindings } from '../../../../src/admin/status/space-findings.js';
import { UP_TO_DISK } from '../../../../src/lib/size.js';
import { aliveNode } from '../../../support/messages.js';
import { stub } from '../../../support/stub.js';

const GIB = 2 ** 30;

function findingsOf(status: VolumeMessage['status'], node: Partial<NodeMessage> = {}): string[] {
  const usual = { state: 'ready', node: 'a', pool: 'default', attachedTo: 'a', sizeBytes: 10 * GIB } as const;
  const documents = stub<Documents>({
    nodes: { nodes: [aliveNode('a', 'web1', node)], problem: null },
    volumes: { volumes: [{ name: 'db', mountpoint: '', createdAt: '', status: { ...usual, ...status } }] },
  });
  return Array.from(spaceFindings(documents), ({ level, object, what }) => `${level} ${object}: ${what}`);
}

const startsWith = (...texts: string[]) => texts.map((text) => expect.stringMatching(`^${text}`) as string);

it.each<[string, VolumeMessage['status'], string[]]>([
  ['at 80 %', { usedBytes: 8 * GIB }, []],
  ['at 87 %', { usedBytes: 8.7 * GIB }, ['note volume db: is nearly full']],
  ['at 95 %', { usedBytes: 9.5 * GIB }, ['wrong volume db: is nearly full: 9.5 GiB of 10 GiB']],
  ['that nobody writes', { usedBytes: 9.5 * GIB, attachedTo: '' }, ['note volume db: is nearly full']],
  ['that can still grow', { usedBytes: 9.5 * GIB, autogrowBytes: UP_TO_DISK }, []],
  ['at its limit of growth', { usedBytes: 9.5 * GIB, autogrowBytes: 10 * GIB }, ['wrong volume db']],
  ['with 100 GiB left', { usedBytes: 3900 * GIB, sizeBytes: 4000 * GIB }, []],
  ['with many files', { files: 950, freeFiles: 50 }, ['wrong volume db: has nearly as many files']],
  ['that is full, which has its own finding', { usedBytes: 10 * GIB, state: 'full' }, []],
])('judges a volume %s', (_case, status, expected) => {
  expect(findingsOf(status)).toEqual(startsWith(...expected));
});

const disk = (freeGib: number, id = 'sda') => ({ sizeBytes: 100 * GIB, freeBytes: freeGib * GIB, disk: id });

it.each<[string, Partial<NodeMessage>, string[]]>([
  ['with room', { pools: { default: disk(20) } }, []],
  ['at 86 %', { pools: { default: disk(14) } }, ['note host web1: the disk of pool default is nearly full']],
  [
    'with two pools',
    { pools: { default: disk(5), other: disk(5) } },
    ['wrong host web1: .* write 4 GiB more'],
  ],
  ['without volumes', { pools: { default: disk(50), other: disk(5, 'sdb') } }, []],
  ['that is full, which has its own finding', { pools: { default: disk(1) }, fullPools: ['default'] }, []],
])('judges a disk %s', (_case, node, expected) => {
  expect(findingsOf({}, node)).toEqual(startsWith(...expected));
});

it.each<[string, Partial<NodeMessage>, string[]]>([
  ['with room', { pools: { default: disk(20) } }, []],
  [
    'at 95 %',
    { pools: { default: disk(5) } },
    ['wrong host web1: the system disk is nearly full: 5 GiB of 100'],
  ],
  [
    'that is full',
    { pools: { default: disk(0) }, fullPools: ['default'] },
    ['wrong host web1: the system disk'],
  ],
  [
    'that only Docker uses',
    { pools: { default: disk(50) }, engineDisk: disk(5) },
    ["wrong host web1: the disk of Docker's data is nearly full"],
  ],
])('judges a system disk without volumes %s', (_case, node, expected) => {
  expect(findingsOf({ pool: 'instant' }, node)).toEqual(startsWith(...expected));
});
