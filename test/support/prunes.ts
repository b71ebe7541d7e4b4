/** A container that loses all that it has to a prune, unless the plugin prevents that. */
import { expect } from 'vitest';
import { waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { inside } from './product.js';

/** The prunes take only what has this label, because the other tests of a host need its images. */
const LABEL = 'prunable';

export const PRUNE_ALL = `docker system prune --force --all --volumes --filter label=${LABEL}`;
export const PRUNE_NETWORKS = `docker network prune --force --filter label=${LABEL}`;

/** It runs until it is killed. So an operation that stops it waits for the test. */
export const SLOW_TO_STOP = ['sh', '-c', 'trap "" TERM; sleep 1000000 & wait'];

/** Makes the image `prunable`, which no registry has. */
export async function buildPrunableImage(host: LabHost): Promise<void> {
  await host.shellOk(`set -e; docker create --name building --network none lab
    docker commit --change 'LABEL ${LABEL}=yes' building prunable; docker rm building`);
}

/**
 * Starts `app` with an image, a network and an anonymous volume of its own, and `slow`, for `whileSuspended`.
 * Both have the volume at /data.
 */
export async function startPrunable(host: LabHost, volume: string, ...more: string[]): Promise<void> {
  await buildPrunableImage(host);
  await host.shellOk(`docker network inspect back || docker network create --label ${LABEL} back`);
  const anonymous = `type=volume,target=/anonymous,volume-label=${LABEL}=yes`;
  const options = [
    '--restart',
    'always',
    '--network',
    'back',
    '--network-alias',
    'shop',
    '--mount',
    anonymous,
  ];
  await host.ok('run', '-d', '--name', 'app', ...options, ...more, '-v', `${volume}:/data`, 'prunable');
  await inside(host, 'app', 'echo kept > /anonymous/note');
  await startSlow(host, volume, ...more);
}

async function startSlow(host: LabHost, volume: string, ...more: string[]): Promise<void> {
  const options = ['--network', 'none', '--stop-timeout', '120', ...more, '-v', `${volume}:/data`];
  await host.ok('run', '-d', '--name', 'slow', ...options, 'lab', ...SLOW_TO_STOP);
}

/** Runs a script after the command has stopped one container, and while it waits for the slow one. */
export async function whileSuspended<Result>(
  host: LabHost,
  command: Promise<Result>,
  script: string,
  { stopped = 'app', slow = 'slow' } = {},
): Promise<Result> {
  const hasExited = async () => (await host.ok('inspect', '-f', '{{.State.Status}}', stopped)) === 'exited';
  await waitFor(`${stopped} is suspended`, hasExited);
  await host.shellOk(script);
  await host.docker('kill', slow);
  return command;
}

/** Checks that no operation has left a pin. */
export async function expectNoPins(host: LabHost): Promise<void> {
  expect(await host.ok('ps', '-aq', '--filter', 'name=openebs-pin-')).toBe('');
}

/** Checks that `app` runs with all that `startPrunable` has given it. */
export async function expectResumed(host: LabHost): Promise<void> {
  const format =
    '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}} {{.Config.Image}} {{.NetworkSettings.Networks.back.Aliases}}';
  expect(await host.ok('inspect', '-f', format, 'app')).toMatch(/^true always prunable .*\bshop\b/);
  expect(await inside(host, 'app', 'cat /anonymous/note')).toBe('kept');
  await expectNoPins(host);
}
