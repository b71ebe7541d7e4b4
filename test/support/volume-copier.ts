/**
 * Copies the record of a volume many times, as if another host stored the copies. It runs on a lab host,
 * whose etcd may listen only on the loopback address (many-volumes.ts). Arguments: the name of the volume,
 * the node ID for the copies, and their number.
 */
import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import { connectToOwn } from './own-client.js';

const [model = '', node = '', count] = process.argv.slice(2);
const { ctx, state } = connectToOwn('copier', '/var/lib/openebs/certificates', ['https://127.0.0.1:23790']);
const record = records.volume.decodeOrNull((await state.get(ctx, keys.volume(model)))!)!;
const puts = Array.from({ length: Number(count) }, (_, index) => {
  const [name, id] = [`many-${String(index)}`, `vm${String(index).padStart(8, '0')}`];
  const value = records.volume.encode({ ...record, name, id, replicas: [{ ...record.replicas[0], node }] });
  return { put: keys.volume(name), value };
});
while (puts.length > 0) await state.transact(ctx, { if: [], then: puts.splice(0, 50) });
process.exit(0);
