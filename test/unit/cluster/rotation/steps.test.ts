import { describe, expect, it } from 'vitest';
import { reasonNotReady, nextStepOf, type Participant } from '../../../../src/cluster/rotation/progress.js';
import type { RotationStep } from '../../../../src/cluster/state/cluster-records.js';

const rotation = (step: RotationStep) => ({ id: 'x', step });
const host = (step: RotationStep | null, more: Partial<Participant> = {}): Participant => ({
  node: 'n',
  hostname: 'host',
  alive: true,
  isJoining: false,
  taken: step && { rotation: 'x', step },
  ...more,
});
const ofFormerRotation = host(null, { taken: { rotation: 'former', step: 'forget' } });

describe('the rotation of an authority', () => {
  it.each([
    ['waits for a host that has taken no step yet', 'trust', [host('trust'), host(null)], 'wait'],
    [
      'waits for a host that has only reported a former rotation',
      'trust',
      [host('trust'), ofFormerRotation],
      'wait',
    ],
    ['waits for a host that is joining', 'trust', [host('trust', { isJoining: true })], 'wait'],
    ['waits for a host that is a step behind', 'issue', [host('issue'), host('trust')], 'wait'],
    ['continues with certificates of the new authority', 'trust', [host('trust'), host('trust')], 'issue'],
    ['continues with removing the former authority', 'issue', [host('issue')], 'forget'],
    ['accepts a host that is a step ahead', 'trust', [host('trust'), host('issue')], 'issue'],
    ['ends after the last step', 'forget', [host('forget'), host('forget')], null],
    [
      'does not need heartbeats of a host that has taken the step',
      'forget',
      [host('forget', { alive: false })],
      null,
    ],
  ] as const)('%s', (...[, step, hosts, expected]) => {
    expect(nextStepOf(rotation(step), hosts)).toEqual(expected);
  });

  it.each([
    [host(null), null],
    [host(null, { alive: false }), 'is unavailable'],
    [host(null, { isJoining: true }), 'is still joining'],
  ])('tells why a host cannot take part: case %#', (one, expected) => {
    expect(reasonNotReady(one)).toBe(expected);
  });
});
