/**
 * The objects of Docker's API, as far as the plugin reads them. Each shape keeps the fields that it does not
 * know, and accepts any value: engines differ in which fields they have, and send null for an empty list.
 *
 * A field that the plugin only reads gets its empty value if it is missing or has another type. A field that
 * goes back to an engine (`optional`) gets no default, so a recreated container is the same as its original.
 */
import { z } from 'zod';
import { asList, asObject, asText } from '../lib/json.js';

const text = z.string().catch('');
const flag = z.boolean().catch(false);
const number = z.number().catch(0);

const optional = <Shape extends z.ZodType>(shape: Shape) => shape.nullish().catch(undefined);
const objectOf = <Fields extends z.ZodRawShape>(fields: Fields) =>
  z.preprocess(asObject, z.looseObject(fields));
const listOf = <Item extends z.ZodType>(item: Item) => z.preprocess(asList, z.array(item));
const mapOf = <Value extends z.ZodType>(value: Value) => z.preprocess(asObject, z.record(z.string(), value));

/** Labels or options. */
export type TextMap = Readonly<Record<string, string>>;

/** Unlike `z.record`, it keeps a label with the name `__proto__`. */
const textMap = z.preprocess(
  (value): TextMap =>
    Object.fromEntries(Object.entries(asObject(value)).map(([key, one]) => [key, asText(one)])),
  z.custom<TextMap>(),
);

const optionalText = optional(z.string());
const optionalNumber = optional(z.number());
const optionalFlag = optional(z.boolean());
const optionalTexts = optional(z.array(text));

const restartPolicy = z.looseObject({ Name: optionalText, MaximumRetryCount: optionalNumber });
export type RestartPolicy = z.infer<typeof restartPolicy>;

const hostConfigFields = {
  AutoRemove: optionalFlag,
  Binds: optionalTexts,
  CpusetCpus: optionalText,
  DeviceRequests: optional(z.array(z.unknown())),
  Devices: optional(z.array(objectOf({ PathOnHost: optionalText }))),
  IpcMode: optionalText,
  Links: optionalTexts,
  LogConfig: optional(z.looseObject({ Type: optionalText })),
  Memory: optionalNumber,
  MemoryReservation: optionalNumber,
  Mounts: optional(
    z.array(
      objectOf({
        Type: optionalText,
        Source: optionalText,
        Target: optionalText,
        ReadOnly: optionalFlag,
        BindOptions: optional(z.looseObject({})),
        VolumeOptions: optional(z.looseObject({})),
      }),
    ),
  ),
  NanoCpus: optionalNumber,
  NetworkMode: optionalText,
  PidMode: optionalText,
  PortBindings: optional(
    z.record(z.string(), optional(z.array(objectOf({ HostIp: optionalText, HostPort: optionalText })))),
  ),
  RestartPolicy: optional(restartPolicy),
  Runtime: optionalText,
  UTSMode: optionalText,
  VolumeDriver: optionalText,
  VolumesFrom: optionalTexts,
};
const hostConfig = z.looseObject(hostConfigFields);
export type HostConfig = z.infer<typeof hostConfig>;

const configFields = {
  /** A request can have a string in place of the list. */
  Entrypoint: optional(z.union([z.array(text), z.string()])),
  Hostname: optionalText,
  Image: optionalText,
  Labels: optional(textMap),
  /** In seconds. Negative: the engine never kills the container. */
  StopTimeout: optionalNumber,
};

const endpoint = objectOf({
  Aliases: optionalTexts,
  IPAMConfig: optional(z.looseObject({ IPv4Address: optionalText, IPv6Address: optionalText })),
  NetworkID: optionalText,
});
/** The connection of a container to a network. */
export type Endpoint = z.infer<typeof endpoint>;
export { endpoint as endpointShape };

/** The body of a request to create a container. */
export const containerSpecShape = z.looseObject({
  ...configFields,
  HostConfig: optional(hostConfig),
  NetworkingConfig: optional(z.looseObject({ EndpointsConfig: optional(z.record(z.string(), endpoint)) })),
});
export type ContainerSpec = z.infer<typeof containerSpecShape>;

const mount = objectOf({
  Type: text,
  /** Empty unless it is a volume. */
  Name: text,
  Driver: text,
  Source: text,
  Destination: text,
  RW: z.boolean().catch(true),
});
export type Mount = z.infer<typeof mount>;

const networkSettings = objectOf({ Networks: mapOf(endpoint) });

/** A container as `docker inspect` shows it. Its times are in the form of RFC 3339. */
export const containerShape = objectOf({
  Id: text,
  /** With a slash in front. */
  Name: text,
  Created: text,
  /** The ID of its image. `Config.Image` is the name by which the user has asked for it. */
  Image: text,
  RestartCount: number,
  ExecIDs: listOf(text),
  State: objectOf({
    /** Also true while it is paused, or waits for its restart. */
    Running: flag,
    Paused: flag,
    Restarting: flag,
    Error: text,
    ExitCode: number,
    /** Of its first process, on the host; 0 unless it runs. */
    Pid: number,
    StartedAt: text,
    FinishedAt: text,
    /** The status is empty without a health check. */
    Health: objectOf({ Status: text, FailingStreak: number }),
  }),
  Config: objectOf(configFields),
  HostConfig: objectOf(hostConfigFields),
  Mounts: listOf(mount),
  NetworkSettings: networkSettings,
});
export type Container = z.infer<typeof containerShape>;

/** A container as `docker ps` shows it. */
export const containerSummaryShape = objectOf({
  Id: text,
  Names: listOf(text),
  Image: text,
  ImageID: text,
  /** In seconds since 1970. */
  Created: number,
  State: text,
  Labels: textMap,
  Mounts: listOf(mount),
  Ports: listOf(objectOf({ PublicPort: number })),
  NetworkSettings: networkSettings,
});
export type ContainerSummary = z.infer<typeof containerSummaryShape>;

export const imageShape = objectOf({
  Id: text,
  /** Empty if the image does not say. */
  Created: text,
  Architecture: text,
  Size: number,
  RepoTags: listOf(text),
  RepoDigests: listOf(text),
  RootFS: objectOf({ Layers: listOf(text) }),
  Metadata: objectOf({ LastTagTime: text }),
  Config: objectOf({ Labels: textMap }),
  /** Where a pull or a push has seen it. Only the containerd image store says that, from Docker 29.2 on. */
  Identity: objectOf({ Pull: listOf(objectOf({ Repository: text })) }),
});
export type Image = z.infer<typeof imageShape>;

const imageSummaryShape = objectOf({ Id: text, RepoTags: listOf(text) });

const ipam = optional(z.looseObject({ Config: optional(z.array(objectOf({ Subnet: optionalText }))) }));

/** The body of a request to create a network, without its name. */
export const networkSpecShape = z.looseObject({
  Driver: optionalText,
  IPAM: ipam,
  Labels: optional(textMap),
});
export type NetworkSpec = z.infer<typeof networkSpecShape>;

export const networkShape = objectOf({
  Id: text,
  Name: text,
  Created: text,
  Driver: text,
  IPAM: ipam,
  Labels: textMap,
  /** The running containers, by ID. A list of networks leaves them out. */
  Containers: mapOf(objectOf({ Name: text, IPv4Address: text, IPv6Address: text })),
});
export type Network = z.infer<typeof networkShape>;

/** The body of a request to create a volume, without its name. */
export const volumeSpecShape = z.looseObject({
  Driver: optionalText,
  DriverOpts: optional(textMap),
  Labels: optional(textMap),
});
export type DockerVolumeSpec = z.infer<typeof volumeSpecShape>;

export const volumeShape = objectOf({
  Name: text,
  Driver: text,
  /** For a local volume, the path of its files on the host. */
  Mountpoint: text,
  Labels: textMap,
  Options: textMap,
  /** What the driver says: this plugin names the ID of its record. A list of volumes leaves it out. */
  Status: objectOf({ id: text }),
});
export type Volume = z.infer<typeof volumeShape>;

const pluginShape = objectOf({ Name: text, Enabled: flag, PluginReference: text });

/** A command that `docker exec` has started. */
export const execShape = objectOf({
  Running: flag,
  ExitCode: optionalNumber,
  ProcessConfig: objectOf({ arguments: listOf(text) }),
});

/** `anon` is the name in cgroup v2. */
export const statsShape = objectOf({
  memory_stats: objectOf({ stats: objectOf({ anon: optionalNumber, total_rss: optionalNumber }) }),
});

/** The answer to a request that has created an object. */
export const createdShape = objectOf({ Id: text });

/** One line of the answer to a request that loads an image. */
export const progressShape = objectOf({ error: text, stream: text });

/** The answer to GET /version. */
export const versionShape = objectOf({ Version: text, Arch: text });

/** The answer to GET /info. */
export const infoShape = objectOf({
  ID: text,
  Name: text,
  Labels: listOf(text),
  OSType: text,
  OperatingSystem: text,
  KernelVersion: text,
  Driver: text,
  DockerRootDir: text,
  NCPU: number,
  SystemTime: text,
  SecurityOptions: listOf(text),
  Runtimes: mapOf(z.unknown()),
  Swarm: objectOf({ ControlAvailable: flag, RemoteManagers: listOf(objectOf({ NodeID: text })) }),
  Plugins: objectOf({
    Authorization: listOf(text),
    Log: listOf(text),
    Network: listOf(text),
    Volume: listOf(text),
  }),
});

/** What an engine shows of one object, by the first part of its path in the API. */
const inspectionShapes = {
  containers: containerShape,
  images: imageShape,
  networks: networkShape,
  plugins: pluginShape,
  volumes: volumeShape,
};

/** What an engine shows of each object in a list. */
const summaryShapes = {
  ...inspectionShapes,
  containers: containerSummaryShape,
  images: imageSummaryShape,
};

export type Collection = keyof typeof inspectionShapes;
export type Inspection<Of extends Collection> = z.infer<(typeof inspectionShapes)[Of]>;
export type Summary<Of extends Collection> = z.infer<(typeof summaryShapes)[Of]>;

export function parseInspection<Of extends Collection>(collection: Of, answer: unknown): Inspection<Of> {
  // The cast: TypeScript does not relate the key of a table to its value.
  return inspectionShapes[collection].parse(answer) as Inspection<Of>;
}

export function parseList<Of extends Collection>(collection: Of, answer: unknown): Summary<Of>[] {
  const list = asList(collection === 'volumes' ? asObject(answer)['Volumes'] : answer);
  return list.map((one) => summaryShapes[collection].parse(one) as Summary<Of>);
}
