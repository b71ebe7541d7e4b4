import type { Inspected, ObjectKind } from '../docker/objects.js';
import { asObject } from '../lib/json.js';

/**
 * The inspection without values that change while the object stays the same: counters, clocks, and the log of
 * a health check, whose result is in the status. The labels of the engine are sorted, because it returns them
 * in a new order each time.
 */
export function stablePart(kind: ObjectKind, inspected: Inspected): Inspected {
  if (kind === 'daemon') {
    const { Labels: labels } = inspected;
    const stable = without(inspected, volatileOfDaemon);
    return Array.isArray(labels) ? { ...stable, Labels: labels.toSorted() } : stable;
  }
  if (kind !== 'container') return inspected;
  const state = asObject(inspected['State']);
  if (!state['Health']) return inspected;
  const health = without(asObject(state['Health']), ['Log', 'FailingStreak']);
  return { ...inspected, State: { ...state, Health: health } };
}

const volatileOfDaemon = [
  'SystemTime',
  'NFd',
  'NGoroutines',
  'NEventsListener',
  'MemTotal',
  'Containers',
  'ContainersRunning',
  'ContainersPaused',
  'ContainersStopped',
  'Images',
  'DriverStatus',
];

function without(object: Inspected, names: readonly string[]): Inspected {
  return Object.fromEntries(Object.entries(object).filter(([name]) => !names.includes(name)));
}
