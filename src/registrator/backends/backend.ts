/**
 * A place where keys are registered: etcd or the Consul agent.
 *
 * A backend gets the wanted values and writes them. If a registration is changed or lost in the store, the
 * backend restores it. Only `settled` and `close` wait for the store. No call throws.
 */
import type { Log } from '../../log.js';
import type { KeyProblem } from '../problems.js';
import type { WantedValue } from './common.js';

/** Makes the keys in one registry equal to the wanted values. */
export interface RegistryBackend {
  /** Sets the wanted value of a key. Null removes the key. A later call replaces this one. */
  want(key: string, wanted: WantedValue | null): void;
  /**
   * Tells the backend that all wanted values are set. It then removes what an earlier process of this owner
   * registered and nobody wants now. May be called again with another `keep`.
   * @param keep true for a source (policy and object) whose keys are still unknown. Its registrations stay.
   */
  complete(keep?: (source: string) => boolean): void;
  /**
   * Resolves when everything wanted now is written, except for keys that belong to another program or that
   * the store rejects.
   */
  settled(): Promise<void>;
  stats(): BackendStats;
  /** The wanted values that are not registered, each with the reason. */
  problems(): KeyProblem[];
  /**
   * `withdraw` removes the registrations. `hand-over` keeps them for the next process. In etcd they expire if
   * none starts.
   */
  close(how: CloseMode): Promise<void>;
}

/** Whether a backend that closes removes its registrations, or keeps them for the next process. */
export type CloseMode = 'withdraw' | 'hand-over';

/** The counters of a backend, for the status and the metrics. */
export interface BackendStats {
  readonly wanted: number;
  /** Keys waiting for a check or a write. */
  readonly pending: number;
  /** Successful transactions or calls that changed something. */
  readonly writes: number;
  readonly failures: number;
  /** Why the store cannot be updated now. Missing while it can. */
  readonly failure?: string;
  /** Keys whose owners want different values. */
  readonly conflicts: readonly string[];
  /** Keys that another program has written. They are not changed. */
  readonly foreign: readonly string[];
  /** Time since the last renewal of the least recently renewed lease. Missing for backends without leases. */
  readonly leaseAgeSeconds?: number;
}

/** All configured backends. The beginning of a key selects its backend (backend.ts). */
export interface Backends extends Omit<RegistryBackend, 'stats'> {
  /** Returns the counters of each backend, by name: `etcd`, `consul`. */
  stats(): Readonly<Record<string, BackendStats>>;
}

/** The key `consul:/ID` is the service with this ID at the Consul agent of this host. */
export const CONSUL_SCHEME = 'consul:/';

/** The ID is part of a URL path, in which `.` and `..` have a meaning. So these two are invalid. */
const SERVICE_ID = /^(?!\.{1,2}$)[A-Za-z0-9_.:-]{1,256}$/;

/** The key under which policies return a service for the Consul agent of this host. */
export function consulKey(serviceId: string): string {
  return `${CONSUL_SCHEME}${serviceId}`;
}

/** The service ID in a key. Null for any other key, and for an invalid ID. */
export function serviceIdOf(key: string): string | null {
  if (!key.startsWith(CONSUL_SCHEME)) return null;
  const id = key.slice(CONSUL_SCHEME.length);
  return SERVICE_ID.test(id) ? id : null;
}

/**
 * The service to which a sidecar proxy belongs; null for any other service. Consul creates the proxy of a
 * service with Connect.SidecarService, copies its Meta, and removes both together.
 */
export function proxiedBy(serviceId: string): string | null {
  return /^(.*)-sidecar-proxy$/s.exec(serviceId)?.[1] ?? null;
}

/** The backends by name. One that is null or missing is not configured. */
export type ConfiguredBackends = Readonly<Partial<Record<'etcd' | 'consul', RegistryBackend | null>>>;

/** Passes each key on to its backend: keys that begin with `consul:/` to Consul, all others to etcd. */
export function createBackends(backends: ConfiguredBackends, log: Log): Backends {
  const configured = Object.entries(backends).flatMap(([name, backend]) =>
    backend ? [{ name, backend }] : [],
  );
  const reported = new Set<string>();
  /** Keys for a backend that is not configured. */
  const withoutBackend = new Map<string, KeyProblem>();
  return {
    want(key, wanted) {
      const name = key.startsWith(CONSUL_SCHEME) ? 'consul' : 'etcd';
      const backend = backends[name];
      if (backend) backend.want(key, wanted);
      else if (!wanted) withoutBackend.delete(key);
      else {
        const { source } = wanted;
        const problem = `a policy registers keys in ${name}, which is not configured: set its address, or change the policy`;
        withoutBackend.set(key, { source, problem });
        if (!reported.has(name)) log.warn({ key, source }, problem);
        reported.add(name);
      }
    },
    problems: () => [...withoutBackend.values(), ...configured.flatMap(({ backend }) => backend.problems())],
    complete(keep) {
      for (const { backend } of configured) backend.complete(keep);
    },
    async settled() {
      await Promise.all(configured.map(({ backend }) => backend.settled()));
    },
    stats: () => Object.fromEntries(configured.map(({ name, backend }) => [name, backend.stats()])),
    async close(how) {
      await Promise.all(configured.map(({ backend }) => backend.close(how)));
    },
  };
}
