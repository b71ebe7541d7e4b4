/** The containers that `docker compose up` would create from the files of a project as they are now. */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import { DEPENDS_ON_LABEL } from '../../../docker/container-labels.js';
import { mountsOf } from '../../../docker/container-spec.js';
import { inDependencyOrder, type SavedContainer, type SavedImage } from '../../../docker/saved-container.js';
import type { HostConfig } from '../../../docker/shapes.js';
import { writeEntries } from '../../../docker/tar.js';
import { AppError } from '../../../errors.js';
import type { FileRights } from '../../../lib/files.js';
import { asList, asObject, asText, type JsonObject, only } from '../../../lib/json.js';
import { plain } from '../../../lib/text.js';
import type { Origin } from '../origin.js';
import { specOfSettings } from './fields.js';

type SpecMounts = NonNullable<HostConfig['Mounts']>;

const HOOKS = ['pre_start', 'post_start'];
const OF_HOOK = ['command', 'environment', 'image', 'per_replica', 'user', 'working_dir'];
/** Where secrets and configs go, unless their target is absolute. */
const FILE_KINDS = { secrets: '/run/secrets', configs: '/' };

/**
 * Returns the present data of a project with its next containers.
 * @param model as `docker compose config` prints it, with only the services that start, and without escapes.
 *   Each secret and config has a `file` or its `content`
 * @throws `not_found` if this host lacks an image
 */
export async function withNextVersion(
  ctx: Ctx,
  engine: DockerClient,
  present: Origin,
  model: JsonObject,
): Promise<Origin> {
  const containers: SavedContainer[] = [];
  const hooks = new Map<string, JsonObject>();
  for (const [name, value] of Object.entries(asObject(model['services']))) {
    const service = asObject(value);
    const first = await containerOf(ctx, engine, { model, name, present, service });
    const count = Number(service['scale'] ?? asObject(service['deploy'])['replicas'] ?? 1);
    containers.push(
      ...Array.from({ length: count }, (_, index) => (index === 0 ? first : { ...first, id: '' })),
    );
    hooks.set(name, hooksOf(service));
  }
  return { ...present, source: 'the next version', containers: inDependencyOrder(containers), hooks };
}

interface NextService {
  readonly model: JsonObject;
  readonly present: Origin;
  readonly name: string;
  readonly service: JsonObject;
}

/** Its ID is the name of its service. */
async function containerOf(ctx: Ctx, engine: DockerClient, next: NextService): Promise<SavedContainer> {
  const { name, present, service } = next;
  const find = async (reference: string) => {
    const found = await engine.inspect(ctx, 'images', reference);
    if (found) return found;
    const text = `this host lacks the image ${plain(reference)} of service ${plain(name)}: pull or build it`;
    throw new AppError('not_found', text);
  };
  const reference = asText(service['image']) || `${present.project}-${name}`;
  const image = await find(reference);
  const Mounts = [
    ...volumeMountsOf(next, Object.keys(asObject(image.Config['Volumes']))),
    ...fileMountsOf(next),
  ];
  const mountedImages: SavedImage[] = [];
  for (const { Source } of Mounts.filter(({ Type }) => Type === 'image'))
    mountedImages.push({ reference: Source ?? '', id: (await find(Source ?? '')).Id });
  const { limits } = asObject(asObject(service['deploy'])['resources']);
  const { cpus, memory, pids } = asObject(limits);
  const settings = specOfSettings({ cpus, mem_limit: memory, pids_limit: pids, ...service });
  const dependencies = Object.entries(asObject(service['depends_on'])).map(
    ([other, wanted]) => `${other}:${asText(asObject(wanted)['condition'])}`,
  );
  const Aliases = Object.values(asObject(service['networks'])).flatMap((one) =>
    asList(asObject(one)['aliases']).map(asText),
  );
  return {
    id: name,
    name: asText(service['container_name']) || `${present.project}-${name}-1`,
    service: name,
    image: { reference, id: image.Id },
    mountedImages,
    wasRunning: true,
    spec: {
      ...settings,
      Labels: { [DEPENDS_ON_LABEL]: dependencies.join(',') },
      HostConfig: { ...settings.HostConfig, ...hostConfigOf(service), Mounts },
      NetworkingConfig: { EndpointsConfig: { default: { Aliases } } },
    },
    copiedFiles: copiedFilesOf(next),
  };
}

function hostConfigOf(service: JsonObject): HostConfig {
  const { deploy, devices, gpus, network_mode, ports, restart, use_api_socket, volumes_from } = service;
  const { reservations } = asObject(asObject(deploy)['resources']);
  const [Name = '', retries = '0'] = asText(restart).split(':');
  const published = asList(ports)
    .map(asObject)
    .map(({ protocol, target }) => [`${String(target)}/${asText(protocol) || 'tcp'}`, []] as const);
  return {
    NetworkMode: asText(network_mode).replace(/^service:/, 'container:'),
    RestartPolicy: { Name, MaximumRetryCount: Number(retries) },
    PortBindings: Object.fromEntries(published.map(([port]) => [port, []])),
    DeviceRequests: [devices, gpus, asObject(reservations)['devices']].flatMap(asList),
    Binds: use_api_socket === true ? ['/var/run/docker.sock:/var/run/docker.sock'] : [],
    VolumesFrom: asList(volumes_from).map(asText),
  };
}

/**
 * Compose gives a new container the anonymous volumes of its predecessor, where it still wants one.
 * @param declared the paths that the image declares as volumes
 */
function volumeMountsOf(
  { model, name, present, service }: NextService,
  declared: readonly string[],
): SpecMounts {
  const former = present.containers.find((one) => one.service === name);
  const inherited = (target: string) =>
    mountsOf(former?.spec ?? {}).find((one) => one.target === target && one.type === 'volume')?.source ?? '';
  const written = asList(service['volumes'])
    .map(asObject)
    .map((mount) => {
      const [Type, source] = [asText(mount['type']), asText(mount['source'])];
      const Target = path.resolve('/', asText(mount['target']));
      const named = asText(asObject(asObject(model['volumes'])[source])['name']);
      const { mode, size } = asObject(mount['tmpfs']);
      return {
        Type,
        Source: Type === 'volume' ? named || inherited(Target) : source,
        Target,
        ReadOnly: mount['read_only'] === true,
        VolumeOptions: { Subpath: asObject(mount['volume'])['subpath'] },
        ImageOptions: { Subpath: asObject(mount['image'])['subpath'] },
        TmpfsOptions: { Mode: mode, SizeBytes: size === undefined ? undefined : Number(size) },
      };
    });
  const others = declared
    .map((target) => path.resolve('/', target))
    .filter((target) => !written.some(({ Target }) => Target === target));
  return [...written, ...others.map((Target) => ({ Type: 'volume', Source: inherited(Target), Target }))];
}

/** A secret or a config of a service. It has either a file of the host or its content. */
interface ServiceFile {
  readonly target: string;
  readonly file: string;
  readonly content: string;
  /** They count only for a content. */
  readonly rights: FileRights;
}

function filesOf({ model, service }: NextService): ServiceFile[] {
  return Object.entries(FILE_KINDS).flatMap(([kind, directory]) =>
    asList(service[kind])
      .map(asObject)
      .map((grant) => {
        const { source, target } = grant;
        const { content, file } = asObject(asObject(model[kind])[asText(source)]);
        const inContainer = path.resolve(directory, asText(target ?? source));
        return { target: inContainer, file: asText(file), content: asText(content), rights: rightsOf(grant) };
      }),
  );
}

/** Compose prints a mode as octal digits, or in older versions as a number. */
function rightsOf({ gid = 0, mode = 0o444, uid = 0 }: JsonObject): FileRights {
  return {
    mode: typeof mode === 'string' ? parseInt(mode, 8) : Number(mode),
    uid: Number(uid),
    gid: Number(gid),
  };
}

function fileMountsOf(next: NextService): SpecMounts {
  return filesOf(next)
    .filter(({ file }) => file !== '')
    .map(({ file, target }) => ({ Type: 'bind', Source: file, Target: target, ReadOnly: true }));
}

function copiedFilesOf(next: NextService): SavedContainer['copiedFiles'] {
  const entry = { type: 'file', mtime: new Date(), linkname: null };
  return filesOf(next)
    .filter(({ file }) => file === '')
    .map(({ content, rights, target }) => {
      const item = {
        entry: { ...entry, ...rights, name: path.basename(target) },
        content: Buffer.from(content),
      };
      return { path: target, base64: writeEntries([item]).toString('base64') };
    });
}

function hooksOf(service: JsonObject): JsonObject {
  return Object.fromEntries(
    Object.entries(only(service, HOOKS)).map(([kind, hooks]) => [
      kind,
      asList(hooks).map((hook) => only(asObject(hook), OF_HOOK)),
    ]),
  );
}
