/**
 * Derives the state of a container from events, where an inspection would be too late or would not show it.
 *
 * The engine does not answer an inspection while it stops or removes the container, or waits for its volume.
 * And no inspection shows that a container is being stopped.
 */
import { constants } from 'node:os';
import { z } from 'zod';
import type { DockerEvent } from '../docker/docker-event.js';
import type { Inspected } from '../docker/objects.js';
import { signalNumber } from '../docker/signals.js';
import { asObject, asText } from '../lib/json.js';
import { Format } from '../lib/formats/format.js';
import type { RunFile } from './run-files.js';

const withState = (inspected: Inspected, change: object): Inspected => ({
  ...inspected,
  State: { ...asObject(inspected['State']), ...change },
});

/**
 * How each action changes the inspection. Lists only the actions that take a container out of service,
 * because those are urgent.
 */
const changes = new Map<string, (inspected: Inspected) => Inspected | null>([
  ['destroy', () => null],
  ['die', asEnded],
  // `StopSignals` knows the signal.
  ['kill', (inspected) => inspected],
  ['pause', (inspected) => withState(inspected, { Paused: true, Status: 'paused' })],
  ['health_status: unhealthy', (inspected) => withState(inspected, { Health: { Status: 'unhealthy' } })],
]);

/** True for an event after which a container must not get requests any more. */
export function takesOutOfService({ type, action }: DockerEvent): boolean {
  return type === 'container' && changes.has(action);
}

/** The inspection as it would be after these events. Null: the container was removed. */
export function afterEvents(inspected: Inspected | null, events: readonly DockerEvent[]): Inspected | null {
  return events.reduce((before, event) => {
    if (before === null || isBeforeStart(timeOf(event), before)) return before;
    const change = changes.get(event.action);
    return change ? change(before) : before;
  }, inspected);
}

/** Like the engine, removes the addresses and the published ports. */
function asEnded(inspected: Inspected): Inspected {
  const settings = asObject(inspected['NetworkSettings']);
  const networks = Object.entries(asObject(settings['Networks'])).map(([name, network]): [string, object] => [
    name,
    { ...asObject(network), IPAddress: '', GlobalIPv6Address: '' },
  ]);
  const withoutAddresses = { IPAddress: '', GlobalIPv6Address: '', Networks: Object.fromEntries(networks) };
  return {
    ...withState(inspected, { Running: false, Paused: false, Stopping: undefined, Status: 'exited' }),
    NetworkSettings: { ...settings, ...withoutAddresses, Ports: {} },
  };
}

function timeOf({ timeNano }: DockerEvent): number {
  return Number(BigInt(timeNano) / 1_000_000n);
}

/** True for an event that belongs to an earlier run of the container. */
function isBeforeStart(timeMs: number, inspected: Inspected): boolean {
  return timeMs < Date.parse(asText(asObject(inspected['State'])['StartedAt']));
}

const KILL = 9;
const SAVE_AFTER_MS = 100;

/** By container and number of the signal: when it was last sent, in milliseconds since 1970. */
const signalsNote = z.record(z.string(), z.record(z.string(), z.number()));
type Signals = z.infer<typeof signalsNote>;
export const signalsFormat = new Format('stop signals', z.object({ note: signalsNote }));

/**
 * Tracks the containers that are being stopped, from their stop signal until they exit. There is no time
 * limit, because no inspection shows the timeout of `docker stop -t`.
 *
 * The engine remembers only its last 256 events, so the signals are also in a file for the next process.
 */
export class StopSignals {
  readonly #runFile: RunFile<Signals> | undefined;
  readonly #signals: Map<string, Signals[string]>;
  #saving: NodeJS.Timeout | undefined;

  constructor(runFile?: RunFile<Signals>) {
    this.#runFile = runFile;
    this.#signals = new Map(Object.entries(runFile?.read() ?? {}));
  }

  /** The containers that have got any signal. */
  get ids(): string[] {
    return [...this.#signals.keys()];
  }

  onEvent(event: DockerEvent): void {
    const { type, action, actorId, attributes } = event;
    if (type !== 'container') return;
    if (action === 'die') this.forget(actorId);
    const number = action === 'kill' ? signalNumber(attributes['signal'] ?? '') : null;
    const before = this.#signals.get(actorId);
    if (number === null || (before?.[number] ?? -1) >= timeOf(event)) return;
    this.#signals.set(actorId, { ...before, [number]: timeOf(event) });
    this.#saveSoon();
  }

  forget(id: string): void {
    if (this.#signals.delete(id)) this.#saveSoon();
  }

  /** Adds `State.Stopping` to the inspection of a container that is being stopped. */
  mark(id: string, inspected: Inspected): Inspected {
    const stopSignal = signalNumber(asText(asObject(inspected['Config'])['StopSignal']));
    const isStopping = [KILL, stopSignal ?? constants.signals.SIGTERM].some((number) => {
      const timeMs = this.#signals.get(id)?.[number];
      return timeMs !== undefined && !isBeforeStart(timeMs, inspected);
    });
    return isStopping && isRunning(inspected) ? withState(inspected, { Stopping: true }) : inspected;
  }

  /** Writes what has changed to the file. */
  save(): void {
    if (this.#saving === undefined) return;
    clearTimeout(this.#saving);
    this.#saving = undefined;
    this.#runFile?.write(Object.fromEntries(this.#signals));
  }

  #saveSoon(): void {
    this.#saving ??= setTimeout(() => {
      this.save();
    }, SAVE_AFTER_MS).unref();
  }
}

/** True if the inspection of a container says that it runs. */
export function isRunning(inspected: Inspected): boolean {
  return asObject(inspected['State'])['Running'] === true;
}
