/**
 * Cases for an outage of the driver's backend. If Get answers anything except the volume, Docker believes
 * that the volume does not exist, and forgets its labels, options and containers. So the driver must still
 * return the volumes that it knows.
 */
import type { Case, Group } from '../case.js';
import { eventually, failed, must, ok, type Trial } from '../trial.js';
import { createMissingVolumes, measures } from './latency.js';

interface KnownVolumes {
  readonly names: readonly string[];
  readonly createdAt: unknown;
  /** A volume of this run that is not mounted. */
  readonly idle: string;
  /** A volume that is removed during the outage. */
  readonly toRemove: string;
}

const knownVolumes = new WeakMap<Trial, KnownVolumes>();

async function prepare(trial: Trial): Promise<void> {
  await createMissingVolumes(trial);
  const [idle, toRemove] = [await trial.createVolume(), await trial.createVolume()];
  const { CreatedAt: createdAt } = await trial.get(idle);
  const names = (await trial.list()).map(({ Name }) => String(Name)).sort();
  knownVolumes.set(trial, { names, createdAt, idle, toRemove });
}

function known(trial: Trial): KnownVolumes {
  const found = knownVolumes.get(trial);
  must(found !== undefined, 'the volumes for the outage could not be created');
  return found;
}

const reads: Case[] = [
  {
    name: 'Get of a known volume returns the volume',
    why: 'any other answer makes Docker forget its labels, options and containers',
    async run(trial) {
      const { idle, createdAt } = known(trial);
      for (let round = 0; round < 20; round += 1) {
        const { CreatedAt } = await trial.get(idle);
        must(
          CreatedAt === createdAt,
          `CreatedAt has changed from ${String(createdAt)} to ${String(CreatedAt)}`,
        );
      }
      return undefined;
    },
  },
  {
    name: 'Get returns every volume',
    why: 'when Docker starts, it asks for all volumes that it knows',
    async run(trial) {
      const { names } = known(trial);
      const connection = await trial.open();
      for (const name of names) {
        const answer = ok(await trial.on(connection, 'Get', JSON.stringify({ Name: name })));
        const volume = answer.json['Volume'] as { Name?: unknown } | null | undefined;
        must(volume?.Name === name, `Get must return ${name}`, answer);
      }
      connection.close();
      return `${String(names.length)} volumes`;
    },
  },
  {
    name: 'List returns all volumes',
    why: 'otherwise docker volume ls shows an error',
    async run(trial) {
      const { names } = known(trial);
      const listed = new Set((await trial.list()).map(({ Name }) => String(Name)));
      const missing = names.filter((name) => !listed.has(name));
      must(
        missing.length === 0,
        `${String(missing.length)} volumes are missing, for example ${String(missing[0])}`,
      );
      return `${String(listed.size)} volumes`;
    },
  },
  {
    name: 'Path of a known volume succeeds',
    why: 'the volume still exists',
    async run(trial) {
      return ok(await trial.call('Path', { Name: known(trial).idle })).took;
    },
  },
  {
    name: "Get of an unknown volume ends within Docker's time limit, and finds none",
    why: 'Docker asks every driver for an unknown name, and hangs if one of them hangs',
    async run(trial) {
      const answer = await trial.call('Get', { Name: trial.name() });
      must(answer.dropped || answer.err !== '', 'the driver must return Err or close the connection', answer);
      return answer.took;
    },
  },
  {
    name: 'lookups of unknown volumes do not delay lookups of known ones',
    why: 'one call that hangs must not block the others',
    async run(trial) {
      const { idle } = known(trial);
      const unknown = Promise.all(
        Array.from({ length: 20 }, () => trial.call('Get', { Name: trial.name() }).catch(() => undefined)),
      );
      const start = performance.now();
      await trial.get(idle);
      const took = performance.now() - start;
      must(took < 10_000, `Get of a known volume took ${took.toFixed(0)} ms`);
      await unknown;
      return `${took.toFixed(0)} ms`;
    },
  },
];

const writes: Case[] = [
  {
    name: "Create ends within Docker's time limit, with a volume or an error",
    why: "the driver's error helps the user; after a timeout Docker repeats the call without its body",
    async run(trial) {
      const name = trial.name();
      const answer = await trial.create(name);
      must(!answer.dropped, 'the driver must answer', answer);
      if (answer.err === '') await trial.get(name);
      return answer.took;
    },
  },
  {
    name: "Create of an existing volume ends within Docker's time limit, and changes nothing",
    why: 'Docker repeats the Create of a volume that it has forgotten',
    async run(trial) {
      const { idle, createdAt } = known(trial);
      const answer = await trial.create(idle);
      must(!answer.dropped, 'the driver must answer', answer);
      must((await trial.get(idle)).CreatedAt === createdAt, 'CreatedAt has changed');
      return answer.took;
    },
  },
  {
    name: "Mount and Unmount end within Docker's time limit",
    why: 'containers may start during the outage',
    needs: 'mount',
    async run(trial) {
      const { idle } = known(trial);
      const id = trial.id();
      const mounted = await trial.call('Mount', { Name: idle, ID: id });
      must(!mounted.dropped, 'the driver must answer', mounted);
      const unmounted = await trial.unmount(idle, id);
      must(!unmounted.dropped, 'the driver must answer', unmounted);
      await trial.get(idle);
      return mounted.took;
    },
  },
  {
    name: "Remove ends within Docker's time limit, and Get and List agree afterwards",
    why: 'a half-removed volume must not look like a working one',
    async run(trial) {
      const { toRemove } = known(trial);
      const answer = await trial.remove(toRemove);
      must(!answer.dropped, 'the driver must answer', answer);
      const there = (await trial.listed(toRemove)).length > 0;
      const get = await trial.call('Get', { Name: toRemove });
      must(
        (get.err === '') === there,
        `List ${there ? 'contains' : 'does not contain'} the volume, but Get disagrees`,
        get,
      );
      return answer.took;
    },
  },
];

const recovery: Case[] = [
  {
    name: 'volumes can be created again within 90 s after the outage',
    why: 'the driver must reconnect to its backend automatically',
    async run(trial) {
      const name = trial.name();
      await eventually(90_000, async () => ok(await trial.create(name)));
      await trial.present(name);
      return undefined;
    },
  },
  {
    name: 'all volumes still exist and are unchanged',
    why: 'answers from a cache must have been correct',
    async run(trial) {
      const { names, idle, createdAt, toRemove } = known(trial);
      const listed = new Set((await trial.list()).map(({ Name }) => String(Name)));
      const missing = names.filter((name) => name !== toRemove && !listed.has(name));
      must(missing.length === 0, `missing: ${missing.join(', ')}`);
      must((await trial.get(idle)).CreatedAt === createdAt, 'CreatedAt has changed');
      return undefined;
    },
  },
  {
    name: 'a volume that was used during the outage can be mounted, unmounted and removed',
    why: 'failed calls must leave no mount count and no attachment behind',
    needs: 'mount',
    async run(trial) {
      const { idle } = known(trial);
      const id = trial.id();
      await eventually(60_000, () => trial.mount(idle, id));
      failed(await trial.remove(idle), 'the volume is mounted: Remove must be refused');
      ok(await trial.unmount(idle, id));
      await eventually(60_000, async () => ok(await trial.remove(idle)));
      await trial.absent(idle);
      return undefined;
    },
  },
  {
    name: 'a volume can be removed if its removal failed during the outage',
    why: 'a removal must not stop halfway',
    async run(trial) {
      const { toRemove } = known(trial);
      await eventually(60_000, async () => {
        await trial.remove(toRemove);
        await trial.absent(toRemove);
      });
      return undefined;
    },
  },
];

export const outage: Group = {
  name: 'outage',
  needs: 'outage',
  keeps: true,
  before: prepare,
  cases: [...reads, ...writes, ...measures],
  after: recovery,
};
