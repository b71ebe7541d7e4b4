/** Describes the plugin's own containers, and turns these descriptions into the engine's options. Pure. */
import type Docker from 'dockerode';
import { asObject } from '../lib/json.js';
import { NAME_LABEL } from './container-labels.js';

/** An image that the engine has, and whose content the plugin has checked. */
export interface ImageIdentity {
  readonly id: string;
  readonly name: string;
}

export interface OwnContainerSpec {
  readonly name: string;
  /** `ceph`: the optional Ceph image of this version. By default, the data-plane image. */
  readonly image?: 'ceph' | ImageIdentity;
  readonly command: readonly string[];
  readonly labels: Readonly<Record<string, string>>;
  /** Sources must exist: the engine does not create them. */
  readonly binds: readonly { readonly source: string; readonly target: string }[];
  readonly capabilities: readonly string[];
  readonly devices: readonly string[];
  readonly deviceRules: readonly string[];
  readonly securityOptions: readonly string[];
  /** How long the engine waits for the container to stop, at `docker stop` and at its own shutdown. */
  readonly stopTimeoutSeconds: number;
  /** The container may exist under its sleeping name, which ends in `-asleep` (`createAsleep`). */
  readonly canSleep?: boolean;
  /** The ID of a container whose processes it sees. These can control it, so it gets no network. */
  readonly processesOf?: string;
}

/** How the container of a job is created (dataplane/jobs/). */
export interface JobContainerSpec extends Pick<
  OwnContainerSpec,
  'name' | 'image' | 'labels' | 'capabilities' | 'stopTimeoutSeconds'
> {
  readonly mounts: readonly JobContainerMount[];
  /** Directories that it can write to, in memory. */
  readonly memoryDirectories: readonly string[];
  readonly mountsImages: boolean;
  readonly hasFuse?: boolean;
  readonly hasNetwork: boolean;
  readonly isUrgent?: boolean;
  readonly processorPercent?: number;
  readonly hostname: string | undefined;
}

/** A directory of the host, or a volume, in the container of a job. */
export interface JobContainerMount {
  /** A path on the host, which must exist. For a path in the plugin, see `HostPathOf`. */
  readonly source: string;
  readonly target: string;
  readonly isReadOnly: boolean;
  /** `source` is the name of a Docker volume. The engine creates one that does not exist. */
  readonly isVolume?: boolean;
}

/** The ID of an image, the names of volumes that exist, or the name of a network. */
export type Pinned =
  { readonly image: string } | { readonly volumes: readonly string[] } | { readonly network: string };

export interface PinSpec extends Pick<OwnContainerSpec, 'name' | 'command' | 'labels' | 'binds'> {
  readonly pinned: Pinned;
}

export type CreateOptions = Docker.ContainerCreateOptions & { readonly name: string };

/** With a terminal, the engine returns the output as plain text. */
export function asJob({ Cmd = [], HostConfig, ...options }: CreateOptions): CreateOptions {
  return {
    ...options,
    Entrypoint: Cmd,
    Tty: true,
    HostConfig: { ...HostConfig, RestartPolicy: { Name: 'no' } },
  };
}

export function withJobSettings(
  { HostConfig, ...options }: CreateOptions,
  spec: JobContainerSpec,
): CreateOptions {
  const inMemory = spec.memoryDirectories.map(
    (path) => [path, 'rw,nosuid,nodev,noexec,mode=700,size=1g'] as const,
  );
  const Mounts = spec.mounts.map(({ isReadOnly, isVolume, source, target }) => ({
    Source: source,
    Target: target,
    ReadOnly: isReadOnly,
    ...(isVolume === true ? { Type: 'volume', VolumeOptions: { NoCopy: true } } : { Type: 'bind' }),
  }));
  return {
    ...options,
    Hostname: spec.hostname,
    HostConfig: {
      ...HostConfig,
      RestartPolicy: { Name: 'no' },
      AutoRemove: true,
      NetworkMode: spec.hasNetwork ? 'host' : 'none',
      // A quarter of the default, so that applications come first on a busy host.
      ...(spec.isUrgent !== true && { CpuShares: 256 }),
      // In microseconds of each 100 ms.
      ...(spec.processorPercent !== undefined && { CpuQuota: spec.processorPercent * 1000 }),
      // The memory of restic grows with its repository. If the host has none left, the kernel must not kill a
      // database instead.
      OomScoreAdj: 1000,
      Tmpfs: Object.fromEntries(inMemory),
      // dockerode's type asks for volume options that the engine does not need.
      Mounts: Mounts as Docker.MountSettings[],
      LogConfig: { Type: 'none', Config: {} },
    },
  };
}

/** Turns off everything that the image would add, so that no tool mistakes the pin for the application. */
export function asPin(
  { Cmd = [], HostConfig, Labels, ...options }: CreateOptions,
  { pinned }: PinSpec,
  { Config, Id }: Docker.ImageInspectInfo,
): CreateOptions {
  const inherited = Object.keys(asObject(Config.Labels)).map((name) => [name, ''] as const);
  // Cover the image's volume paths with tmpfs. Otherwise the engine would create an anonymous volume for
  // each.
  const covers = Object.keys(asObject(Config.Volumes)).map((Target) => ({ Type: 'tmpfs', Target }));
  const held = 'volumes' in pinned ? pinned.volumes : [];
  const volumes = held.map((Source, index) => {
    const Target = `/pinned/${String(index)}`;
    return { Type: 'volume', Source, Target, ReadOnly: true, VolumeOptions: { NoCopy: true } };
  });
  return {
    ...options,
    Image: Id,
    Entrypoint: Cmd,
    User: '0:0',
    WorkingDir: '/',
    StopSignal: 'SIGKILL',
    Healthcheck: { Test: ['NONE'] },
    Labels: {
      ...Object.fromEntries(inherited),
      ...Labels,
      SERVICE_IGNORE: 'true',
      'traefik.enable': 'false',
    },
    HostConfig: {
      ...HostConfig,
      NetworkMode: 'none',
      // A starting engine would wait for the managers of the network before it answers.
      ...('network' in pinned && { NetworkMode: pinned.network, RestartPolicy: { Name: 'no' } }),
      Tmpfs: {},
      // dockerode's type asks for a source and for options that the engine does not need.
      Mounts: [...(HostConfig?.Mounts ?? []), ...covers, ...volumes] as Docker.MountSettings[],
      LogConfig: { Type: 'none', Config: {} },
    },
  };
}

export function createOptions(
  spec: OwnContainerSpec,
  image: ImageIdentity,
  openFiles: number,
): CreateOptions {
  return {
    name: spec.name,
    Image: image.id,
    Cmd: [...spec.command],
    // The container reports the name of its image, so that the plugin finds containers of older images after
    // an upgrade.
    Env: [`OPENEBS_IMAGE=${image.name}`],
    Labels: { ...spec.labels, [NAME_LABEL]: spec.name },
    StopTimeout: spec.stopTimeoutSeconds,
    HostConfig: {
      // After a crash or a reboot, the engine restarts the data plane without the plugin.
      RestartPolicy: { Name: 'always' },
      NetworkMode: 'host',
      // With userns-remap, a remapped root could neither mount nor read the pool.
      UsernsMode: 'host',
      ...(spec.processesOf !== undefined && {
        PidMode: `container:${spec.processesOf}`,
        NetworkMode: 'none',
      }),
      // A role writes only to its bind mounts and to /run, which has the socket of tgtd and the disk file
      // that an initiator exports with QEMU.
      ReadonlyRootfs: true,
      Tmpfs: { '/run': 'rw,nosuid,nodev,noexec,mode=700,size=4m' },
      Ulimits: [
        // Disables core dumps, because the memory of a role contains secrets.
        { Name: 'core', Soft: 0, Hard: 0 },
        { Name: 'nofile', Soft: openFiles, Hard: openFiles },
      ],
      // Far more than a role needs. Memory has no limit: an initiator that is killed for exceeding one would
      // lose data.
      PidsLimit: 1024,
      CapDrop: ['ALL'],
      CapAdd: [...spec.capabilities],
      Devices: spec.devices.map((path) => ({
        PathOnHost: path,
        PathInContainer: path,
        CgroupPermissions: 'rwm',
      })),
      DeviceCgroupRules: [...spec.deviceRules],
      SecurityOpt: [...spec.securityOptions],
      Mounts: spec.binds.map((bind) => ({
        Type: 'bind',
        Source: bind.source,
        Target: bind.target,
        ReadOnly: false,
      })),
      LogConfig: { Type: 'json-file', Config: { 'max-size': '1m', 'max-file': '2' } },
    },
  };
}
