/** Reads the processor time and the memory of the processes of a lab host. */
import { readdirSync, readFileSync } from 'node:fs';
import { attempt } from '../../src/lib/attempt.js';
import type { LabHost } from '../support/lab.js';

export interface ProcessUse {
  readonly pid: number;
  readonly name: string;
  readonly command: string;
  /** It belongs to the plugin or to one of its containers. */
  readonly isOwn: boolean;
  readonly ms: number;
  readonly mb: number;
  /** Also with the mapped files. */
  readonly residentMb: number;
}

export function readProcesses(host: LabHost): ProcessUse[] {
  return withDescendants(host.processes()).flatMap((pid) => attempt(() => readProcess(pid)) ?? []);
}

/**
 * Processor time includes that of children which have ended. Memory leaves out mapped files, which the kernel
 * drops at any time.
 */
function readProcess(pid: number): ProcessUse {
  const read = (file: string) => readFileSync(`/proc/${String(pid)}/${file}`, 'utf8');
  const threads = readdirSync(`/proc/${String(pid)}/task`);
  const ownMs = threads.reduce((sum, id) => sum + parseInt(read(`task/${id}/schedstat`)) / 1e6, 0);
  const [user = 0, system = 0] = (read('stat').split(') ')[1] ?? '').split(' ').slice(13, 15).map(Number);
  const name = read('comm').trim();
  // Node calls its process MainThread.
  const isOwn = /^(MainThread|etcd|openebs-.*)$/.test(name);
  return {
    pid,
    name,
    isOwn,
    command: read('cmdline').replaceAll('\0', ' '),
    residentMb: Number(/Rss: +(\d+)/.exec(read('smaps_rollup'))?.[1]) / 1024,
    ms: ownMs + 10 * (user + system),
    mb: Number(/Pss_Anon: +(\d+)/.exec(read('smaps_rollup'))?.[1]) / 1024,
  };
}

/** Containers and the plugin have process namespaces of their own, below that of the host. */
function withDescendants(pids: readonly number[]): number[] {
  const all = new Set(pids);
  for (const pid of all)
    for (const id of attempt(() => readdirSync(`/proc/${String(pid)}/task`)) ?? []) {
      const children = attempt(() => readFileSync(`/proc/${String(pid)}/task/${id}/children`, 'utf8')) ?? '';
      for (const child of children.match(/\d+/g) ?? []) all.add(Number(child));
    }
  return [...all];
}
