/**
 * Runs clients on the hosts of a cluster. They read and write one key in its etcd, the register. Records what
 * they saw.
 */
import { join } from 'node:path';
import type { RegisterCall } from './register-history.js';
import type { LabHost, LabProcess } from './lab.js';
import { waitFor } from './exec.js';
import { askEtcd } from './forming.js';

/** The line that a client prints before a call. */
export interface CallStart {
  readonly client: string;
  readonly number: number;
  readonly kind: RegisterCall['kind'];
  readonly value?: string;
  readonly expected?: string | null;
  readonly begin: number;
}

/** The line that a client prints after a call. `failed`: the call certainly had no effect. */
export interface CallEnd {
  readonly client: string;
  readonly number: number;
  readonly end: number;
  readonly outcome: RegisterCall['outcome'] | 'failed';
  /** The value that was read. */
  readonly value?: string | null;
  readonly why?: string;
}

export interface Register {
  /** Starts a process with two clients on this host. It ends when the host stops. */
  start(host: LabHost): void;
  /** Waits until the clients of each host get acknowledgements for several more writes. */
  waitForWrites(on: readonly LabHost[]): Promise<void>;
  stop(): Promise<void>;
  /** Returns all calls. Call `stop` first. */
  history(): History;
}

export interface History {
  /** All calls except those that certainly had no effect. */
  readonly calls: readonly RegisterCall[];
  /** Values of the calls that certainly had no effect. */
  readonly failed: readonly string[];
  /** Why calls failed or ended with an unknown outcome, and how often. */
  readonly reasons: ReadonlyMap<string, number>;
}

/** Absolute paths, because a process of a lab host starts in the root directory. */
const PROGRAM = ['--import', import.meta.resolve('tsx'), join(import.meta.dirname, 'register-client.ts')];
const CERTIFICATES = '/var/lib/openebs/certificates';
const PROOFS = 5;

export function createRegister(prefix: string, endpoints: readonly string[]): Register {
  const processes: { readonly host: LabHost; readonly process: LabProcess }[] = [];
  // Counts writes and swaps only: the line of a read ends with its value.
  const acknowledged = (host: LabHost) =>
    processes
      .filter((one) => one.host === host)
      .reduce((sum, { process }) => sum + process.output().split('"outcome":"ok"}').length - 1, 0);
  return {
    start(host) {
      const name = `${host.name}.${String(processes.length)}.`;
      const args = [...PROGRAM, name, prefix, CERTIFICATES, ...endpoints];
      processes.push({ host, process: host.spawn(process.execPath, args) });
    },
    async waitForWrites(on) {
      await Promise.all(
        on.map(async (host) => {
          const before = acknowledged(host);
          await waitFor(
            `writes of ${host.name} are acknowledged`,
            () => acknowledged(host) >= before + PROOFS,
          ).catch((reason: unknown) => {
            const output =
              processes
                .filter((one) => one.host === host)
                .at(-1)
                ?.process.output() ?? '';
            throw new Error(`${String(reason)}; end of the clients' output:\n${output.slice(-2000)}`);
          });
        }),
      );
    },
    async stop() {
      await Promise.all(processes.map(({ process }) => process.stop()));
    },
    history: () => historyOf(processes.flatMap(({ process }) => linesOf(process))),
  };
}

const nameOf = ({ client, number }: CallStart | CallEnd): string => `${client} ${String(number)}`;

/** Ignores the last line, which can be incomplete if the host was powered off. */
function linesOf(process: LabProcess): (CallStart | CallEnd)[] {
  const lines = process.output().split('\n').slice(0, -1);
  const unexpected = lines.find((line) => !line.startsWith('{'));
  if (unexpected !== undefined)
    throw new Error(
      `a client of the register failed: ${lines.slice(lines.indexOf(unexpected)).join('\n').slice(0, 3000)}`,
    );
  return lines.map((line) => JSON.parse(line) as CallStart | CallEnd);
}

function historyOf(lines: readonly (CallStart | CallEnd)[]): History {
  const ends = new Map<string, CallEnd>();
  const reasons = new Map<string, number>();
  for (const line of lines) {
    if (!('end' in line)) continue;
    ends.set(nameOf(line), line);
    if (line.why !== undefined) {
      const why = `${line.outcome}: ${line.why.replace(/^writing \S+: |etcd at \S+( \S+\d,?)*/g, '')}`;
      reasons.set(why, (reasons.get(why) ?? 0) + 1);
    }
  }
  const calls: RegisterCall[] = [];
  const failed: string[] = [];
  for (const line of lines) {
    if (!('kind' in line)) continue;
    const end = ends.get(nameOf(line));
    if (end?.outcome === 'failed') failed.push(...(line.value === undefined ? [] : [line.value]));
    else calls.push(callOf(line, end));
  }
  return { calls, failed, reasons };
}

function callOf(
  { client, kind, value, expected, begin }: CallStart,
  ended: CallEnd | undefined,
): RegisterCall {
  const outcome = ended === undefined || ended.outcome === 'failed' ? 'unknown' : ended.outcome;
  const end = ended === undefined || outcome === 'unknown' ? Infinity : ended.end;
  return {
    client,
    kind,
    value: value ?? ended?.value ?? null,
    expected: expected ?? null,
    begin,
    end,
    outcome,
  };
}

export interface StoredEntry {
  readonly value: string;
  readonly created: string;
  readonly modified: string;
}

interface RangeAnswer {
  readonly kvs?: readonly {
    readonly value: string;
    readonly create_revision: string;
    readonly mod_revision: string;
  }[];
}

/** Reads all entries below the prefix from the etcd member on this host. */
export async function entriesOf(host: LabHost, prefix: string): Promise<StoredEntry[]> {
  const base64 = (text: string) => Buffer.from(text).toString('base64');
  const end = `${prefix.slice(0, -1)}${String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1)}`;
  const answer = await askEtcd(host, 'kv/range', { key: base64(prefix), range_end: base64(end) });
  return ((JSON.parse(answer) as RangeAnswer).kvs ?? []).map((kv) => ({
    value: Buffer.from(kv.value, 'base64').toString(),
    created: kv.create_revision,
    modified: kv.mod_revision,
  }));
}
