/** The container of a target, and the settings in its spec. */
import type { AppError } from '../../errors.js';
import type { Mounter } from '../mounts/mounter.js';
import { type RoleContainer, type RoleContainers, targetName } from '../roles/role-container.js';
import type { RoleSpec } from '../roles/role-directory.js';
import { BACKING_FILE, backingDirectory } from '../pools/file/layout.js';
import type { PoolPaths } from '../pools/file/pool-probe.js';
import type { Admission, TargetSpec } from './targets.js';

export interface TargetOptions {
  readonly roles: RoleContainers;
  readonly paths: PoolPaths;
  readonly mounter: Pick<Mounter, 'fileOf'>;
  readonly cluster: string;
  /** Name of the image of this version of the plugin. */
  readonly image: string;
  /** How long a target keeps running after SIGTERM while it is in use (DRAIN_TIMEOUT), in whole seconds. */
  readonly drainSeconds: number;
  /** Identifies the current boot of the host. */
  readonly bootId: string;
  /** False while specs come from cached records, which may be older than the spec that the target serves. */
  readonly recordsAreCurrent: () => boolean;
}

/** Which file the admitted initiator gets. */
export interface ServedFile {
  /** Its name in the directory of the replica. Without it, the backing file. */
  readonly name?: string | undefined;
  /**
   * For a new initiator: identifies the file that the plugin has checked. The target may still have an
   * earlier directory or disk.
   */
  readonly identity?: string | undefined;
  /**
   * Why the initiator gets no file. The spec still names the initiator, because the spec is also this host's
   * record of the last attachment.
   */
  readonly refusal?: AppError;
}

/** True if the target is to serve its file to an initiator. */
export function servesInitiator({ admit, isDirect }: TargetSpec): boolean {
  return admit !== null && !isDirect;
}

export function targetContainer(
  options: TargetOptions,
  spec: TargetSpec,
  file: ServedFile = {},
): RoleContainer {
  return {
    container: {
      name: targetName(spec.volumeId),
      command: ['target'],
      labels: {
        'openebs.role': 'target',
        'openebs.cluster': options.cluster,
        'openebs.volume': spec.volume,
      },
      binds: [{ source: backingDirectory(options.paths, spec), target: '/pool' }],
      // tgtd needs none: it opens files of its own user, and listens on a port above 1023.
      capabilities: [],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: options.drainSeconds + 5,
      canSleep: true,
    },
    spec: targetRoleSpec(spec, file, options.drainSeconds),
  };
}

/** Returns the settings that Target.pm reads. */
export function targetRoleSpec(spec: TargetSpec, file: ServedFile, drainSeconds: number): RoleSpec {
  const { admit } = spec;
  const secretFile = admit ? `secret-${String(admit.epoch)}` : '';
  return {
    lines: [
      ['volume', spec.volumeId],
      ['iqn', spec.iqn],
      ['address', spec.address],
      ['port', String(spec.port)],
      ['size', String(spec.sizeBytes)],
      ['file', BACKING_FILE],
      ['mingeneration', String(spec.generation)],
      ...fileLines(file),
      ['drain', String(drainSeconds)],
      ...(admit ? admissionLines(admit, secretFile) : []),
      ...(spec.isThick ? [['thick', 'yes'] as const] : []),
      ...(spec.isDirect ? [['direct', 'yes'] as const] : spec.isLocal ? [['local', 'yes'] as const] : []),
    ],
    secrets: admit ? { [secretFile]: admit.chapSecret } : {},
  };
}

function fileLines({ name = BACKING_FILE, identity, refusal }: ServedFile): RoleSpec['lines'] {
  return [
    ...(name === BACKING_FILE ? [] : [['link', name] as const]),
    ...(identity === undefined ? [] : [['identity', identity] as const]),
    ...(refusal === undefined ? [] : [['refused', 'yes'] as const]),
  ];
}

function admissionLines(
  { initiatorIqn, chapUser, onlyFrom }: Admission,
  secretFile: string,
): RoleSpec['lines'] {
  const admit = ['admit', `${initiatorIqn} ${chapUser} ${secretFile}`] as const;
  return onlyFrom === undefined ? [admit] : [admit, ['from', onlyFrom]];
}

/** Reads the initiator from the spec of a target. Null if it has none, or is incomplete. */
export async function readAdmission(roles: RoleContainers, volumeId: string): Promise<Admission | null> {
  const name = targetName(volumeId);
  const spec = (await roles.readRoleFile(name, 'spec')) ?? '';
  const [, initiatorIqn = '', chapUser = '', secretFile, epoch] =
    /^admit (\S+) (\S+) (secret-(\d+))$/m.exec(spec) ?? [];
  const chapSecret = secretFile === undefined ? null : await roles.readRoleFile(name, secretFile);
  if (chapSecret === null) return null;
  const onlyFrom = /^from (\S+)$/m.exec(spec)?.[1];
  return { initiatorIqn, chapUser, chapSecret, epoch: Number(epoch), ...(onlyFrom && { onlyFrom }) };
}
