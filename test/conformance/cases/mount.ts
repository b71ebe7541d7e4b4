import type { Case, Group } from '../case.js';
import { failed, must, ok } from '../trial.js';

const cases: Omit<Case, 'needs'>[] = [
  {
    name: 'Mount returns an absolute path, and Path and Get return the same path or nothing',
    why: 'Docker mounts this path into the container',
    async run(trial) {
      const name = await trial.createVolume();
      const id = trial.id();
      const mountpoint = await trial.mount(name, id);
      must(mountpoint.startsWith('/'), `the mountpoint is ${mountpoint}`);
      const path = ok(await trial.call('Path', { Name: name })).json['Mountpoint'];
      const { Mountpoint: got } = await trial.get(name);
      // Docker only shows the path of Get to users. So a managed plugin may return the path on the host
      // there.
      const isOnHost = typeof got === 'string' && got.includes('/propagated-mount/');
      for (const seen of isOnHost ? [path] : [path, got])
        must(
          seen == null || seen === '' || seen === mountpoint,
          `Mount returns ${mountpoint}, but a later call returns ${String(seen)}`,
        );
      ok(await trial.unmount(name, id));
      ok(await trial.remove(name));
      return mountpoint;
    },
  },
  {
    name: 'a volume can be mounted again after an Unmount',
    why: 'docker run mounts a volume twice if it copies files of the image into it',
    async run(trial) {
      const name = await trial.createVolume();
      for (let round = 0; round < 3; round += 1) {
        const id = trial.id();
        await trial.mount(name, id);
        ok(await trial.unmount(name, id));
      }
      ok(await trial.remove(name));
      await trial.absent(name);
      return undefined;
    },
  },
  {
    name: 'Remove of a mounted volume is refused, and the volume still works',
    why: 'after a failed Get, Docker forgets which containers use the volume, and may send Remove',
    async run(trial) {
      const name = await trial.createVolume();
      const [one, two] = [trial.id(), trial.id()];
      await trial.mount(name, one);
      const refused = failed(await trial.remove(name), 'Remove of a mounted volume must be refused');
      await trial.present(name);
      await trial.mount(name, two);
      ok(await trial.unmount(name, two));
      failed(await trial.remove(name), 'Remove of a mounted volume must be refused');
      ok(await trial.unmount(name, one));
      ok(await trial.remove(name));
      return refused.took;
    },
  },
  {
    name: 'a volume with two IDs stays mounted until both are unmounted',
    why: 'when one of two containers stops, the other one still needs the volume',
    async run(trial) {
      const name = await trial.createVolume();
      const [one, two] = [trial.id(), trial.id()];
      await trial.mount(name, one);
      await trial.mount(name, two);
      ok(await trial.unmount(name, one));
      failed(await trial.remove(name), 'the second ID still has the volume mounted: Remove must be refused');
      ok(await trial.unmount(name, two));
      ok(await trial.remove(name));
      return undefined;
    },
  },
  {
    name: 'the same ID mounted twice needs two Unmounts',
    why: 'docker cp mounts and unmounts with the ID of the running container',
    async run(trial) {
      const name = await trial.createVolume();
      const id = trial.id();
      const first = await trial.mount(name, id);
      const second = await trial.mount(name, id);
      must(first === second, `one ID has two mountpoints: ${first}, ${second}`);
      ok(await trial.unmount(name, id));
      failed(await trial.remove(name), 'the container still runs: Remove must be refused');
      ok(await trial.unmount(name, id));
      ok(await trial.remove(name), 'the volume is no longer mounted: Remove must succeed');
      return undefined;
    },
  },
  {
    name: 'a repeated Create keeps the volume mounted',
    why: 'Docker repeats the Create of a volume that it has forgotten',
    async run(trial) {
      const name = await trial.createVolume();
      const id = trial.id();
      const before = await trial.mount(name, id);
      ok(await trial.create(name));
      const again = await trial.mount(name, id);
      must(before === again, `the mountpoint changes: ${before}, ${again}`);
      ok(await trial.unmount(name, id));
      failed(await trial.remove(name), 'the volume is mounted: Remove must be refused');
      ok(await trial.unmount(name, id));
      return undefined;
    },
  },
  {
    name: 'a late Unmount of a removed volume does not unmount a new volume with the same name',
    why: 'the Unmount for a killed container may arrive after the removal of its volume',
    async run(trial) {
      const name = await trial.createVolume();
      const [old, fresh] = [trial.id(), trial.id()];
      await trial.mount(name, old);
      ok(await trial.unmount(name, old));
      ok(await trial.remove(name));
      ok(await trial.create(name));
      await trial.mount(name, fresh);
      await trial.unmount(name, old);
      failed(await trial.remove(name), 'the volume is mounted: Remove must be refused');
      ok(await trial.unmount(name, fresh));
      return undefined;
    },
  },
  {
    name: 'IDs of any form are counted separately',
    why: 'engines send 64 hexadecimal digits; other clients send names',
    async run(trial) {
      const name = await trial.createVolume();
      const ids = ['x', '__proto__', '../x', 'a b', 'x'.repeat(300)];
      const taken: string[] = [];
      for (const ID of ids) {
        const answer = await trial.call('Mount', { Name: name, ID });
        must(!answer.dropped, 'the driver must answer', answer);
        if (answer.err === '') taken.push(ID);
      }
      for (const [index, id] of taken.entries()) {
        ok(await trial.unmount(name, id));
        if (index < taken.length - 1)
          failed(await trial.remove(name), 'other IDs still have the volume mounted: Remove must be refused');
      }
      ok(await trial.remove(name));
      return `${String(taken.length)} of ${String(ids.length)} forms accepted`;
    },
  },
];

export const mount: Group = { name: 'mount', cases: cases.map((each) => ({ ...each, needs: 'mount' })) };
