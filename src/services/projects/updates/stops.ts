/** Reads from Docker's events until when a container can save its data. These functions read only memory. */
import { constants } from 'node:os';
import type { DockerClient } from '../../../docker/client.js';
import { DEFAULT_STOP_SECONDS, mountsOf } from '../../../docker/container-spec.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import { signalNumber } from '../../../docker/signals.js';
import { asText } from '../../../lib/json.js';
import type { Definition } from '../model/definition.js';

/** A container that has got its stop signal. */
export interface Stop {
  readonly id: string;
  readonly name: string;
  /** The end of its grace period, in ms since 1970. */
  readonly killAtMs: number;
  /** Those to which it can write. */
  readonly volumes: readonly string[];
}

/** What the event `kill` says. */
export interface Signal {
  readonly id: string;
  readonly name: string;
  readonly number: string;
  readonly atMs: number;
}

/** Returns null for another signal, and if no hold can get the container killed. */
export function stopOf(engine: DockerClient, definition: Definition, signal: Signal): Stop | null {
  const { atMs, id, name, number } = signal;
  // No definition has a one-off, or a container that is only seconds old.
  const spec = definition.containers.find((one) => one.id === id)?.spec;
  const seconds = spec?.StopTimeout ?? DEFAULT_STOP_SECONDS;
  const volumes = spec ? writtenVolumesOf(engine, spec) : definition.volumes.map((one) => one.name);
  if (!isStopSignal(spec, number) || seconds <= 0 || volumes.length === 0) return null;
  return { id, name, killAtMs: atMs + seconds * 1000, volumes };
}

/** Managers such as Watchtower send SIGTERM to any container. */
export function isStopSignal(spec: ContainerSpec | undefined, number: string): boolean {
  return [signalNumber(asText(spec?.['StopSignal'])), constants.signals.SIGTERM].includes(Number(number));
}

function writtenVolumesOf({ pathMounts }: DockerClient, spec: ContainerSpec): string[] {
  return mountsOf(spec)
    .filter(({ isReadOnly }) => !isReadOnly)
    .flatMap(({ source, type }) => (type === 'bind' ? (pathMounts.at(source)?.volume ?? []) : source));
}
