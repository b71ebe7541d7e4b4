/** Checks the Docker engine. */
import { isOlder } from '../../docker/engine-api.js';
import type { RemapFacts } from '../../docker/user-remap.js';
import type { EngineClient } from '../command.js';
import { notListening } from '../socket-request.js';
import { type Check, fail, type FailedCheck, ok, warn } from '../../dataplane/host-checks/check.js';
import { checkUserRemap } from './user-remap.js';

/** The fields that the checks read from the answer to `/info`. */
export interface EngineFacts extends RemapFacts {
  readonly ServerVersion?: string;
  readonly CgroupDriver?: string;
  readonly OSType?: string;
  readonly Architecture?: string;
}

/** Checks that the engine answers, and that it can run the plugin. */
export async function checkEngine(engine: EngineClient): Promise<Check[]> {
  try {
    const info = (await engine.ask('/info')) as EngineFacts;
    return [...judgeEngine(engine.endpoint, info), ...(await checkUserRemap(info))];
  } catch (reason) {
    return [explainEngine(engine, reason as NodeJS.ErrnoException)];
  }
}

/** Judges the version and the kind of an engine. */
export function judgeEngine(endpoint: string, info: EngineFacts): Check[] {
  const { ServerVersion: version = '' } = info;
  const found = `Docker ${version} at ${endpoint}`;
  // Older versions handle plugins, mounts and restart policies in another way than the driver expects.
  const isOld = isOlder(version, '20.10');
  const means = 'the volume driver needs Docker 20.10 or newer';
  return [
    isOld ? fail('engine-unsuitable', 'engine', found, means, 'upgrade Docker') : ok('engine', found),
    judgeKind(info),
  ];
}

function judgeKind({
  SecurityOptions,
  CgroupDriver,
  OSType = 'linux',
  Architecture = 'x86_64',
}: EngineFacts): Check {
  const name = 'kind of engine';
  if (SecurityOptions?.some((option) => option.includes('name=rootless'))) {
    const means = 'volumes need devices and mounts that a rootless engine cannot use';
    return fail('engine-unsuitable', name, 'rootless', means, 'use an engine that runs as root');
  }
  const platform = `${OSType} on ${Architecture}`;
  if (!['linux on x86_64', 'linux on aarch64'].includes(platform))
    return fail(
      'engine-unsuitable',
      name,
      platform,
      'the plugin does not support it',
      'use Linux on x86-64 or ARM64',
    );
  if (CgroupDriver === 'none') {
    const means = 'Docker cannot limit the resources of containers';
    return fail(
      'engine-unsuitable',
      name,
      'no cgroups',
      means,
      'mount /sys/fs/cgroup and restart the engine',
    );
  }
  return ok(name, `runs as root, ${platform}`);
}

/** Explains why a request to the engine has failed. */
export function explainEngine(
  { endpoint, socketPath }: EngineClient,
  reason: NodeJS.ErrnoException,
): FailedCheck {
  const { code = '', message } = reason;
  if (socketPath === null) {
    const means = 'that engine is on another host, but this command checks this host';
    const todo =
      'on the host that you want to check, unset DOCKER_HOST and run docker --context default openebs doctor';
    return warn('engine-unsuitable', 'engine', `docker uses the engine at ${endpoint}`, means, todo);
  }
  if (code === 'EACCES') {
    const todo = 'run the command as root, or add this user to the group docker';
    return fail(
      'engine-unsuitable',
      'engine',
      `no permission to open ${endpoint}`,
      'the engine cannot be checked',
      todo,
    );
  }
  if (notListening.has(code)) {
    const found = `no Docker engine listens at ${endpoint}`;
    const todo = 'start Docker (systemctl start docker), or install Docker Engine 20.10 or newer';
    return fail('engine-unsuitable', 'engine', found, 'volumes need a running Docker engine', todo);
  }
  const found = `${endpoint}: ${message === '' ? String(reason) : message}`;
  return fail(
    'engine-unsuitable',
    'engine',
    found,
    'Docker does not work',
    "see Docker's log: journalctl -u docker",
  );
}
