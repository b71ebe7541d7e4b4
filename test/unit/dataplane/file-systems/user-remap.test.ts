import { expect, it } from 'vitest';
import { checkUserRemap } from '../../../../src/cli/doctor/user-remap.js';
import { followUserRemap } from '../../../../src/dataplane/file-systems/data-directory.js';
import type { EngineInfo } from '../../../../src/docker/about-engine.js';
import { type RemapFacts, remappedRootOf } from '../../../../src/docker/user-remap.js';
import { createLog } from '../../../../src/log.js';
import { stub } from '../../../support/stub.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const remapped = { SecurityOptions: ['name=userns'], DockerRootDir: '/var/lib/docker/100000.200000' };
const plain = { SecurityOptions: ['name=seccomp'], DockerRootDir: '/srv/docker/20.10' };

function ownerOnHost(facts: RemapFacts, uid: number, gid: number) {
  const remappedRoot = remappedRootOf(facts);
  const info = stub<EngineInfo>({ id: '', hostname: '', version: '', labels: {}, facts: {}, dataRoot: '' });
  const engine = { info: () => Promise.resolve({ ...info, ...(remappedRoot && { remappedRoot }) }) };
  return followUserRemap(ctx, engine)({ uid, gid });
}

it('the owner of a volume is a user of containers', async () => {
  expect(await ownerOnHost(remapped, 0, 0)).toEqual({ uid: 100_000, gid: 200_000 });
  expect(await ownerOnHost(remapped, 1000, 50)).toEqual({ uid: 101_000, gid: 200_050 });
  expect(await ownerOnHost(remapped, 100_000, 200_000)).toEqual({ uid: 100_000, gid: 200_000 });
  expect(await ownerOnHost(plain, 1000, 0)).toEqual({ uid: 1000, gid: 0 });
});

it('doctor warns if the IDs of containers are not one range', async () => {
  const states = async (facts: RemapFacts, ranges: string) =>
    (await checkUserRemap(facts, () => Promise.resolve(ranges))).map(({ state }) => state);
  expect(await states(remapped, 'u:100000:65536\nu:200000:65536\n')).toEqual(['ok']);
  expect(await states(remapped, 'u:100000:1\nu:200000:65536\n')).toEqual(['warn']);
  expect(await states(plain, '')).toEqual([]);
});
