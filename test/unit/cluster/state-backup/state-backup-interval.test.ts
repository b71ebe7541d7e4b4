import { expect, it } from 'vitest';
import { timingOf } from '../../../../src/cluster/state-backup/state-backups.js';

const MAKING_MS = 100;

it.each([10_000, 60_000, 300_000])(
  'a state backup is due every %i ms, although each takes time',
  (everyMs) => {
    const { pollMs, dueAgeMs } = timingOf(everyMs);
    let nowMs = pollMs;
    while (nowMs - MAKING_MS < dueAgeMs) nowMs += pollMs;
    expect(nowMs).toBe(everyMs);
  },
);
