import { beforeEach, describe, expect, it } from 'vitest';
import type { DockerEvent } from '../../../src/docker/docker-event.js';
import { StopSignals } from '../../../src/registrator/container-life.js';

let stopping: StopSignals;

beforeEach(() => {
  stopping = new StopSignals();
});

/** In the second 2 of 1970. */
function event(action: string, attributes: Record<string, string> = {}): DockerEvent {
  return { type: 'container', action, actorId: 'a', attributes, scope: 'local', timeNano: '2000000000' };
}

const running = { State: { Running: true, StartedAt: '1970-01-01T00:00:01.5Z' } };
const isStopping = (inspected: Record<string, unknown> = running, id = 'a') =>
  JSON.stringify(stopping.mark(id, inspected)).includes('"Stopping":true');

describe('the mark of a container that is being stopped', () => {
  it.each([
    ['15', undefined, true],
    ['SIGTERM', undefined, true],
    ['9', undefined, true],
    ['1', undefined, false],
    ['15', 'SIGQUIT', false],
    ['3', 'SIGQUIT', true],
    ['3', '3', true],
    ['37', 'SIGRTMIN+3', true],
    ['28', 'WINCH', true],
    ['9', 'SIGQUIT', true],
    ['', undefined, false],
    ['nonsense', undefined, false],
  ])('is set after signal %s if the container has the stop signal %s: %s', (signal, stopSignal, expected) => {
    stopping.onEvent(event('kill', { signal }));
    expect(isStopping({ ...running, Config: { StopSignal: stopSignal, StopTimeout: 0 } })).toBe(expected);
  });

  it('is not added to containers that received no stop signal', () => {
    expect(isStopping()).toBe(false);
    stopping.onEvent(event('kill', { signal: '15' }));
    expect(isStopping(running, 'b')).toBe(false);
  });

  it('disappears when the container ends', () => {
    stopping.onEvent(event('kill', { signal: '15' }));
    stopping.onEvent(event('die'));
    expect(stopping.ids).toEqual([]);
  });

  it('disappears if the container has started again, even if no event has said so', () => {
    stopping.onEvent(event('kill', { signal: '15' }));
    expect(isStopping({ State: { Running: true, StartedAt: '1970-01-01T00:00:03.000000001Z' } })).toBe(false);
  });

  it('stays after another signal', () => {
    stopping.onEvent(event('kill', { signal: '15' }));
    stopping.onEvent(event('kill', { signal: '1' }));
    expect(isStopping()).toBe(true);
  });

  it('disappears when the container has exited', () => {
    stopping.onEvent(event('kill', { signal: '15' }));
    expect(isStopping({ State: { Running: false } })).toBe(false);
  });

  it('is passed on to the next process', () => {
    let saved = {};
    const note = { read: () => saved, write: (value: typeof saved) => (saved = value) };
    const first = new StopSignals(note);
    first.onEvent(event('kill', { signal: '15' }));
    first.save();
    stopping = new StopSignals(note);
    expect(isStopping()).toBe(true);
  });
});
