/** Suspends a lab host as a hypervisor does: with its engine, its plugin and all its containers. */
import { readdirSync, readFileSync } from 'node:fs';
import { attempt } from '../../src/lib/attempt.js';
import type { LabHost } from './lab.js';

/** Lists the processes of a host and of its containers, as pids of this machine. */
export function allProcessesOf(host: LabHost): number[] {
  const pids = readdirSync('/proc').map(Number).filter(Number.isInteger);
  const children = Map.groupBy(pids, parentOf);
  const found = new Set(host.processes());
  for (const pid of found) for (const child of children.get(pid) ?? []) found.add(child);
  return [...found];
}

/** Returns a line of /proc/PID/status, such as `Name` or `State`; empty if the process has ended. */
export function statusOfProcess(pid: number, field: string): string {
  const text = attempt(() => readFileSync(`/proc/${String(pid)}/status`, 'utf8')) ?? '';
  return new RegExp(`^${field}:\\s+(.*)$`, 'm').exec(text)?.[1] ?? '';
}

/** Skips processes that have ended. */
export function signalAll(pids: Iterable<number>, signal: NodeJS.Signals): void {
  for (const pid of pids) attempt(() => process.kill(pid, signal));
}

/**
 * Stops all processes of a host. Its kernel still sends what it has, unless the host is cut off. Returns the
 * function that resumes them.
 */
export function suspendProcesses(host: LabHost): () => void {
  const stopped = new Set<number>();
  // A process may have forked before its signal.
  for (let more = allProcessesOf(host); more.length > 0;) {
    signalAll(more, 'SIGSTOP');
    for (const pid of more) stopped.add(pid);
    more = allProcessesOf(host).filter((pid) => !stopped.has(pid));
  }
  return () => {
    // nsenter stops itself with its child.
    const parents = [...stopped].map(parentOf).filter((pid) => pid > 0);
    signalAll([...stopped, ...parents], 'SIGCONT');
    stopped.clear();
  };
}

function parentOf(pid: number): number {
  return Number(statusOfProcess(pid, 'PPid'));
}
