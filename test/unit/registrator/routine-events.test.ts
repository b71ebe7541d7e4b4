import { expect, test } from 'vitest';
import type { DockerEvent } from '../../../src/docker/docker-event.js';
import { isRoutineEvent } from '../../../src/registrator/journal-records.js';
import { ownAttributes } from '../../fakes/own-container.js';

function event(type: string, action: string, attributes = {}): DockerEvent {
  return { type, action, actorId: 'x', attributes, scope: 'local', timeNano: '1' };
}

test.each([
  'exec_create: curl -f localhost',
  'exec_start: curl -f localhost',
  'exec_die',
  'exec_detach',
  'health_status: healthy',
  'top',
  'resize',
  'attach',
  'detach',
])('%s of a container is a routine event', (action) => {
  expect(isRoutineEvent(event('container', action))).toBe(true);
});

/** All other events that Docker sends for containers. */
const relevant = [
  ...['archive-path', 'checkpoint', 'commit', 'copy', 'create', 'destroy', 'die', 'export', 'extract-to-dir'],
  ...['kill', 'oom', 'pause', 'prune', 'rename', 'restart', 'restore', 'start', 'stop', 'unpause', 'update'],
];

test.each(relevant)('%s of a container is no routine event', (action) => {
  expect(isRoutineEvent(event('container', action))).toBe(false);
});

test.each(['openebs-files-A', 'openebs-project-files-1', 'openebs-contexts-1'])(
  'the events of %s are routine, unless it has an image',
  (name) => {
    expect(isRoutineEvent(event('container', 'create', { name, image: '' }))).toBe(true);
    expect(isRoutineEvent(event('container', 'create', { name, image: 'lab' }))).toBe(false);
  },
);

test('an action that is routine for containers is not routine for other kinds of objects', () => {
  expect(isRoutineEvent(event('plugin', 'top'))).toBe(false);
});

test("keeps changes of health of the plugin's own containers, but not their probes", () => {
  const ours = ownAttributes('target');
  expect(isRoutineEvent(event('container', 'health_status: unhealthy', ours))).toBe(false);
  expect(isRoutineEvent(event('container', 'start', ours))).toBe(false);
  expect(isRoutineEvent(event('container', 'exec_create: probe', ours))).toBe(true);
});
