/**
 * Writes numbered keys to etcd one after the other with the plugin's own client, and pauses for 20 ms after
 * each. It prints `ack NUMBER MS` after each write, with the time that it took, or `fail NUMBER REASON`
 * before it retries the same number. Arguments: directory of the host's certificates, prefix of the keys,
 * endpoints.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { connectToOwn } from './own-client.js';
import { say } from './say.js';

const [, , directory = '', prefix = '', ...endpoints] = process.argv;
const { ctx, state } = connectToOwn('writer', directory, endpoints);

// The product's client does not keep the process alive.
setInterval(() => undefined, 60_000);
for (let number = 1; ;) {
  const began = performance.now();
  try {
    await state.transact(ctx, {
      if: [{ key: `${prefix}${String(number)}`, absent: true }],
      then: [{ put: `${prefix}${String(number)}`, value: String(number) }],
    });
    say(`ack ${String(number)} ${String(Math.round(performance.now() - began))}`);
    number += 1;
  } catch (reason) {
    say(`fail ${String(number)} ${String(reason).replaceAll('\n', ' ')}`);
  }
  await delay(20);
}
