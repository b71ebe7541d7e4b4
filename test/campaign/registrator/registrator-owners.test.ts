/**
 * Two registrators that want the same keys, like those of two hosts, with every order of start, stop and
 * crash. As long as one of them runs, no key may be deleted, not even briefly. When both have stopped, no key
 * may be left. REGISTRATOR_SEED repeats a run.
 */
import { beforeAll, describe, expect, it, type TestContext } from 'vitest';
import { createRandom } from '../../support/random.js';
import type { TestEtcd } from '../../support/etcd.js';
import { sleep, waitFor } from '../../support/exec.js';
import { proposalOf, historyOf, keysIn, type RegistratorProcess } from '../../support/registrator.js';
import {
  waitForValue,
  waitUntilEmpty,
  registratorLab,
  type PermanentKeys,
  expectNeverDeleted,
} from '../../support/registrator-lab.js';

const seed = Number(process.env['REGISTRATOR_SEED'] ?? Date.now() % 1_000_000);
const { begin, ownerOf, up } = registratorLab('registrator-owners');

/** Both owners want the same value for the first key, and different values for the second. */
const SAME = '/shared/same';
const DIFFERENT = '/shared/different';
type Name = 'one' | 'other';
const names: readonly Name[] = ['one', 'other'];
const values = { one: 'b', other: 'a' } as const;
/** The value that is used if the owners want different ones. */
const SMALLER = 'a';
const otherThan = (name: Name): Name => (name === 'one' ? 'other' : 'one');

beforeAll(async () => {
  await up('quiet', '-l', 'shared=yes');
});

/** Creates both registrators. By default their lease is longer than any pause on a busy machine. */
async function createTwo(context: TestContext, lease = '15s') {
  const { etcd, registrator } = await begin(context);
  const made = new Map(
    names.map((name) => {
      const one = registrator({ INSTANCE: name, POLICIES: 'own', LEASE: lease, AT_STOP: 'withdraw' });
      const keys = `{ '${SAME}': 'same', '${DIFFERENT}': '${values[name]}' }`;
      const policy = `export const container = ({ labels }) => (labels.shared ? ${keys} : null);`;
      one.policies.write('shared.js', policy);
      return [name, one];
    }),
  );
  return { etcd, start: (name: Name) => made.get(name)!.start() };
}

async function waitForValues(etcd: TestEtcd, different: string): Promise<void> {
  await waitForValue(etcd, DIFFERENT, different);
  await waitForValue(etcd, SAME, 'same');
}

async function createdAt(etcd: TestEtcd): Promise<PermanentKeys> {
  const found = await keysIn(etcd);
  return new Map([SAME, DIFFERENT].map((key) => [key, found.get(key)?.created ?? 0]));
}

async function proposes(etcd: TestEtcd, name: Name, expected: 'all' | 'nothing'): Promise<void> {
  await waitFor(`${name} proposes ${expected}`, async () => {
    const found = await keysIn(etcd);
    return [SAME, DIFFERENT].every(
      (key) => found.has(proposalOf(key, ownerOf(name))) === (expected === 'all'),
    );
  });
}

/** Lists the values that a key has had, in order and without repetitions. */
async function valuesOf(etcd: TestEtcd, key: string): Promise<(string | null)[]> {
  const history = (await historyOf(etcd, key, 0)).map(({ value }) => value);
  return withoutRepetitions(history);
}

function withoutRepetitions<T>(all: readonly T[]): T[] {
  return all.filter((one, index) => index === 0 || one !== all[index - 1]);
}

const ends = {
  TERM: (process: RegistratorProcess) => process.stop(),
  KILL: (process: RegistratorProcess) => process.kill(),
} as const;
const ways = ['TERM', 'KILL'] as const;
const orders = names.flatMap((starts) =>
  names.flatMap((leaves) => ways.flatMap((first) => ways.map((last) => ({ starts, leaves, first, last })))),
);

describe.concurrent('keys of two owners are correct', () => {
  it.for(orders)(
    'when owner $starts starts first, owner $leaves ends first with signal $first, and the last owner ends with signal $last',
    async ({ starts, leaves, first, last }, context) => {
      const { etcd, start } = await createTwo(context);
      const processes = new Map([[starts, await start(starts)]]);
      await waitForValues(etcd, values[starts]);
      const staying = await createdAt(etcd);
      processes.set(otherThan(starts), await start(otherThan(starts)));
      await proposes(etcd, otherThan(starts), 'all');
      await waitForValues(etcd, SMALLER);

      await ends[first](processes.get(leaves)!);
      await proposes(etcd, leaves, 'nothing');
      const remains = otherThan(leaves);
      await waitForValues(etcd, values[remains]);
      // Long enough for a wrong deletion by the registrator that has ended.
      await sleep(1_000);
      await expectNeverDeleted(etcd, staying);
      expect(await valuesOf(etcd, SAME)).toEqual(['same']);
      expect(await valuesOf(etcd, DIFFERENT)).toEqual(
        withoutRepetitions([values[starts], SMALLER, values[remains]]),
      );

      await ends[last](processes.get(remains)!);
      await waitUntilEmpty(etcd);
    },
  );

  it('when one owner is killed several times while the other one starts', async (context) => {
    // The killed owner's lease has to last until the other one has started.
    const { etcd, start } = await createTwo(context, '30s');
    const random = createRandom(seed);
    let running: Name = 'one';
    let process = await start(running);
    await waitForValues(etcd, values[running]);
    const staying = await createdAt(etcd);
    for (let round = 0; round < 3; round += 1) {
      const next = await start(otherThan(running));
      await sleep(random.below(2_000));
      await process.kill();
      await proposes(etcd, running, 'nothing');
      running = otherThan(running);
      process = next;
      await waitForValues(etcd, values[running]);
      await sleep(1_000);
      await expectNeverDeleted(etcd, staying);
    }
    await process.stop();
    await waitUntilEmpty(etcd);
  });

  it('when one owner is killed several times during its start while the other one runs', async (context) => {
    const { etcd, start } = await createTwo(context);
    const random = createRandom(seed);
    const process = await start('one');
    await waitForValues(etcd, values.one);
    const staying = await createdAt(etcd);
    for (let round = 0; round < 6; round += 1) {
      const killed = await start('other');
      await sleep(random.below(2_000));
      await killed.kill();
    }
    await proposes(etcd, 'other', 'nothing');
    await waitForValues(etcd, values.one);
    await sleep(1_000);
    await expectNeverDeleted(etcd, staying);
    await process.stop();
    await waitUntilEmpty(etcd);
  });
});
