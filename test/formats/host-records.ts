/** Collects the records that a cluster writes to etcd, also those that it deletes again. */
import { askEtcd } from '../support/forming.js';
import type { LabHost } from '../support/lab.js';

/** As etcd's JSON gateway has it, in Base64. */
interface Entry {
  readonly key: string;
  readonly value?: string;
}

interface Range {
  readonly header: { readonly revision: string };
  readonly kvs: readonly Entry[];
}

interface Changes {
  readonly result: { readonly events?: readonly { readonly type?: 'DELETE'; readonly kv: Entry }[] };
}

const KEYS_OF_A_KIND = 3;
const ALL = { key: btoa('/openebs/'), range_end: btoa('/openebs0') };

const decode = (text = '') => Buffer.from(text, 'base64').toString();

/** The returned function ends the watch, and returns a few records of each kind, by their keys. */
export async function followRecords(host: LabHost): Promise<() => Promise<Record<string, string>>> {
  const readAll = async () => JSON.parse(await askEtcd(host, 'kv/range', ALL)) as Range;
  const before = await readAll();
  const request = JSON.stringify({ create_request: { ...ALL, start_revision: before.header.revision } });
  const watch = host.spawn('env', [
    ...['--chdir', '/var/lib/openebs/certificates', 'curl', '-sSN', '--fail', '-d', request],
    ...['--cacert', 'ca.crt', '--cert', 'client.crt', '--key', 'client.key'],
    'https://127.0.0.1:23790/v3/watch',
  ]);
  return async () => {
    const { kvs } = await readAll();
    await watch.stop();
    const lines = watch.output().split('\n').slice(0, -1);
    const events = lines.flatMap((line) => (JSON.parse(line) as Changes).result.events ?? []);
    const written = events.filter(({ type }) => type !== 'DELETE').map(({ kv }) => kv);
    return choose([...before.kvs, ...written, ...kvs].toReversed());
  };
}

/** Takes the first value of a key, and the first keys of a kind. */
function choose(entries: readonly Entry[]): Record<string, string> {
  const chosen = new Map<string, string>();
  const counts = new Map<string, number>();
  for (const entry of entries) {
    const [key, value] = [decode(entry.key), decode(entry.value)];
    const isOperation = key.startsWith('/openebs/operations/');
    const kind = isOperation ? kindOfOperation(value) : kindOfKey(key);
    const count = counts.get(kind) ?? 0;
    if (chosen.has(key) || count >= (isOperation ? 1 : KEYS_OF_A_KIND)) continue;
    counts.set(kind, count + 1);
    chosen.set(key, value);
  }
  return Object.fromEntries([...chosen].toSorted(([a], [b]) => a.localeCompare(b)));
}

function kindOfOperation(value: string): string {
  const { kind, state } = JSON.parse(value) as { kind: string; state: string };
  return `${kind} ${state}`;
}

function kindOfKey(key: string): string {
  const [, , first = '', second = ''] = key.split('/');
  return ['registry', 'objects', 'transient'].includes(first) ? `${first}/${second}` : first;
}
