import type { Case, Group } from '../case.js';
import { eventually, failed, must, ok, sleep, type Method, type Trial } from '../trial.js';
import { request } from '../wire.js';

const times = <T>(count: number, make: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => make(index));

/**
 * Sends a call without its last `cutBytes`, then closes the connection. Returns whether the driver answered
 * before that.
 */
async function callAndDisconnect(
  trial: Trial,
  method: Method,
  body: unknown,
  { afterMs, cutBytes = 0 }: { afterMs: number; cutBytes?: number },
): Promise<boolean> {
  const bytes = request(`/VolumeDriver.${method}`, JSON.stringify(body));
  const connection = await trial.open();
  connection.send(bytes.subarray(0, bytes.length - cutBytes));
  await sleep(afterMs);
  const answered = connection.unread;
  connection.close();
  const result = answered ? 'an answer' : 'no answer';
  trial.logExchange(
    `${method} ${JSON.stringify(body)} -> ${result}; closed the connection after ${String(afterMs)} ms`,
  );
  return answered;
}

const disconnectAfterMs = [0, 2, 20, 200];
/** Some drivers release the mounts of disconnected clients in the background. */
const releaseMs = 90_000;

const parallel: Case[] = [
  {
    name: 'ten parallel Creates of one name create one volume, and all succeed',
    why: 'each host of a swarm creates the volume of its replica',
    async run(trial) {
      const name = trial.name();
      for (const answer of await Promise.all(times(10, () => trial.create(name)))) ok(answer);
      await trial.present(name);
      ok(await trial.remove(name));
      await trial.absent(name);
      return undefined;
    },
  },
  {
    name: 'ten parallel Creates of ten names create ten volumes',
    why: 'docker compose up creates volumes in parallel',
    async run(trial) {
      const names = times(10, () => trial.name());
      for (const answer of await Promise.all(names.map((name) => trial.create(name)))) ok(answer);
      for (const name of names) await trial.present(name);
      for (const answer of await Promise.all(names.map((name) => trial.remove(name)))) ok(answer);
      for (const name of names) await trial.absent(name);
      return undefined;
    },
  },
  {
    name: 'lookups are answered while volumes are created and removed',
    why: 'docker ps and volume ls hang if the driver answers one call at a time',
    async run(trial) {
      const name = await trial.createVolume();
      const work = times(3, async () => {
        const other = trial.name();
        ok(await trial.create(other));
        ok(await trial.remove(other));
      });
      let done = false;
      const all = Promise.all(work).finally(() => (done = true));
      let slowest = 0;
      do {
        const start = performance.now();
        await trial.get(name);
        await trial.list();
        slowest = Math.max(slowest, performance.now() - start);
      } while (!(done as boolean));
      await all;
      return `slowest Get and List together: ${slowest.toFixed(0)} ms`;
    },
  },
  {
    name: 'parallel Creates and Removes of one name leave the whole volume or nothing',
    why: 'one user may remove a volume while another one creates it',
    async run(trial) {
      for (let round = 0; round < 3; round += 1) {
        const name = await trial.createVolume();
        const answers = await Promise.all(
          times(8, (index) => (index % 2 === 0 ? trial.remove(name) : trial.create(name))),
        );
        for (const answer of answers) must(!answer.dropped, 'the driver must answer', answer);
        await trial.agree(name);
        ok(await trial.create(name), 'Create must succeed after the parallel calls');
        await trial.present(name);
        ok(await trial.remove(name));
        await trial.absent(name);
      }
      return undefined;
    },
  },
];

const parallelMounts: Case[] = [
  {
    name: 'ten parallel Mounts with ten IDs need ten Unmounts',
    why: 'Docker mounts one volume for several containers in parallel',
    async run(trial) {
      const name = await trial.createVolume();
      const ids = times(10, () => trial.id());
      await Promise.all(ids.map((id) => trial.mount(name, id)));
      const [last = '', ...rest] = ids;
      for (const answer of await Promise.all(rest.map((id) => trial.unmount(name, id)))) ok(answer);
      failed(await trial.remove(name), 'one ID still has the volume mounted: Remove must be refused');
      ok(await trial.unmount(name, last));
      ok(await trial.remove(name));
      return undefined;
    },
  },
  {
    name: 'ten parallel Mounts with one ID need ten Unmounts',
    why: 'several docker cp may use one container',
    async run(trial) {
      const name = await trial.createVolume();
      const id = trial.id();
      const mountpoints = await Promise.all(times(10, () => trial.mount(name, id)));
      must(new Set(mountpoints).size === 1, `one ID has several mountpoints: ${mountpoints.join(', ')}`);
      for (const answer of await Promise.all(times(9, () => trial.unmount(name, id)))) ok(answer);
      failed(await trial.remove(name), 'one mount is left: Remove must be refused');
      ok(await trial.unmount(name, id));
      ok(await trial.remove(name));
      return undefined;
    },
  },
  {
    name: 'parallel Mounts, Unmounts and Removes do not remove a mounted volume',
    why: 'containers start and stop while a user removes volumes',
    async run(trial) {
      const name = await trial.createVolume();
      const held = trial.id();
      await trial.mount(name, held);
      const answers = await Promise.all(
        times(12, async (index) => {
          if (index % 3 === 2) return { removed: await trial.remove(name) };
          const id = trial.id();
          const mounted = await trial.call('Mount', { Name: name, ID: id });
          if (mounted.err === '') ok(await trial.unmount(name, id));
          return {};
        }),
      );
      for (const { removed } of answers)
        if (removed) failed(removed, 'an ID had the volume mounted all the time: Remove must be refused');
      await trial.present(name);
      ok(await trial.unmount(name, held));
      ok(await trial.remove(name));
      await trial.absent(name);
      return undefined;
    },
  },
];

const disconnects: Case[] = [
  {
    name: 'Create can be repeated after its client has disconnected',
    why: 'engines can be killed, and disconnect after their time limit',
    async run(trial) {
      for (const afterMs of disconnectAfterMs) {
        const name = trial.name();
        const body = { Name: name, Opts: trial.settings.createOpts };
        trial.touched.add(name);
        await callAndDisconnect(trial, 'Create', body, { afterMs });
        ok(await trial.create(name), 'the repeated call must succeed');
        await trial.present(name);
        ok(await trial.remove(name));
        await trial.absent(name);
      }
      return undefined;
    },
  },
  {
    name: 'a Create with an incomplete body creates nothing',
    why: 'half a name can be a valid name',
    async run(trial) {
      const name = trial.name();
      const body = { Name: name, Opts: trial.settings.createOpts };
      trial.touched.add(name);
      await callAndDisconnect(trial, 'Create', body, { afterMs: 20, cutBytes: 5 });
      await sleep(200);
      await trial.absent(name);
      return undefined;
    },
  },
  {
    name: 'Remove can be repeated after its client has disconnected',
    why: 'engines can be killed, and disconnect after their time limit',
    async run(trial) {
      for (const afterMs of disconnectAfterMs) {
        const name = await trial.createVolume();
        await callAndDisconnect(trial, 'Remove', { Name: name }, { afterMs });
        const again = await trial.remove(name);
        must(!again.dropped, 'the driver must answer', again);
        await trial.absent(name);
        ok(await trial.create(name), 'the name must be free again');
        ok(await trial.remove(name));
      }
      return undefined;
    },
  },
];

const mountDisconnects: Case[] = [
  {
    name: 'Mount can be repeated after its client has disconnected, and leaves no mount behind',
    why: 'Docker sends no Unmount for a Mount without an answer',
    async run(trial) {
      for (const afterMs of disconnectAfterMs) {
        const name = await trial.createVolume();
        const id = trial.id();
        trial.expectMount(name, id);
        const answered = await callAndDisconnect(trial, 'Mount', { Name: name, ID: id }, { afterMs });
        await trial.mount(name, id);
        if (answered) ok(await trial.unmount(name, id));
        ok(await trial.unmount(name, id));
        // The driver rolls the first Mount back, or releases it when it notices the closed connection.
        await eventually(releaseMs, async () =>
          ok(await trial.remove(name), 'no ID has the volume mounted: Remove must succeed'),
        );
        await trial.absent(name);
      }
      return undefined;
    },
  },
  {
    name: 'Unmount can be repeated after its client has disconnected',
    why: 'Docker waits at most a minute for an Unmount',
    async run(trial) {
      for (const afterMs of disconnectAfterMs) {
        const name = await trial.createVolume();
        const id = trial.id();
        await trial.mount(name, id);
        await callAndDisconnect(trial, 'Unmount', { Name: name, ID: id }, { afterMs });
        const again = await trial.unmount(name, id);
        must(!again.dropped, 'the driver must answer', again);
        await eventually(releaseMs, async () =>
          ok(await trial.remove(name), 'no ID has the volume mounted: Remove must succeed'),
        );
      }
      return undefined;
    },
  },
];

export const concurrency: Group = {
  name: 'concurrency',
  cases: [
    ...[...parallel, ...disconnects],
    ...[...parallelMounts, ...mountDisconnects].map((each): Case => ({ ...each, needs: 'mount' })),
  ],
};
