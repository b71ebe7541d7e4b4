import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { DockerEvent } from '../../../src/docker/docker-event.js';
import { signalsFormat, StopSignals } from '../../../src/registrator/container-life.js';
import { openRunFile } from '../../../src/registrator/run-files.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

it('the next process knows which containers have got a signal', () => {
  const path = mkdtempSync(join(tmpdir(), 'run-files-'));
  onTestFinished(() => {
    rmSync(path, { recursive: true });
  });
  const start = (instance: string) =>
    new StopSignals(openRunFile({ path, shown: path, instance }, 'signals', signalsFormat, ctx.log));
  const first = start('plugin');
  const kill = { type: 'container', action: 'kill', actorId: 'web', attributes: { signal: '15' } };
  first.onEvent(stub<DockerEvent>({ ...kill, timeNano: '1799181288779921547' }));
  first.save();
  expect(start('plugin').ids).toEqual(['web']);
  expect(start('other').ids).toEqual([]);
});
