/**
 * Writes the Compose file of a copy. Pure.
 *
 * INVARIANT: all that isolates the copy is in this file, so the user's own `docker compose up` keeps it.
 */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { DEPENDS_ON_LABEL } from '../../../docker/container-labels.js';
import type { SavedContainer } from '../../../docker/saved-container.js';
import type { ContainerSpec, Image } from '../../../docker/shapes.js';
import { asList, asObject, type JsonObject, mapTexts } from '../../../lib/json.js';
import { plain } from '../../../lib/text.js';
import { confined, networkingOf, NO_OUTER_DNS, UNLISTED } from '../isolation/confinement.js';
import { BRIDGE_OPTION, isolatingOptions } from '../isolation/network.js';
import type { CopyMount } from '../isolation/stand-ins.js';
import type { Origin } from '../origin.js';
import type { CopyPlan, CopyService } from '../plan.js';
import { COPY_LABEL, type CopyRecord } from '../record.js';
import { settingsOfSpec } from './fields.js';

/** The service that passes the ports on, and its network with the host. */
const PORTS = 'openebs-ports';
/** A plain `up` does not start the services that did not run in the original. */
const STOPPED = 'stopped';

export interface FileFacts {
  readonly copy: CopyRecord;
  readonly origin: Origin;
  readonly plan: CopyPlan;
  readonly allowsNetwork: boolean;
  readonly engineVersion: string;
  /** The ID of the image of the plugin's own containers. */
  readonly ownImage: string;
}

/** Returns the text of the file. It contains secrets. */
export async function composeFileOf(facts: FileFacts): Promise<string> {
  // Few hosts need it, and it would slow each start of the plugin.
  const { stringify } = await import('yaml');
  const { name, original, source } = facts.copy;
  const model = mapTexts(modelOf(facts), (text) => text.replaceAll('$', () => '$$'));
  return [
    `# A copy of project ${original} (${plain(source)}). To remove it: docker openebs project rm ${name}`,
    '# Each image is named by its ID, so that no pull changes it. x-image has its name in the original.',
    // Compose reads some words as the older YAML does, such as `off`.
    stringify(model, { aliasDuplicateObjects: false, compat: 'yaml-1.1', lineWidth: 0 }),
  ].join('\n');
}

function modelOf(facts: FileFacts): JsonObject {
  const { allowsNetwork, copy, engineVersion, plan } = facts;
  const labels = { [COPY_LABEL]: copy.id };
  const hasPorts = copy.ports.length > 0;
  const isolation = { internal: true, enable_ipv6: false, driver_opts: isolatingOptions(engineVersion) };
  const volumes = plan.services
    .flatMap(({ mounts }) => mounts)
    .filter(({ kind }) => !isBind(kind))
    .map(({ kind, source }) => [source, kind === 'empty' ? { labels } : { external: true }] as const);
  return {
    name: copy.name,
    services: {
      ...Object.fromEntries(plan.services.map((one) => [one.container.service, serviceOf(facts, one)])),
      ...(hasPorts && { [PORTS]: portsServiceOf(facts) }),
    },
    networks: {
      default: { labels, ...(!allowsNetwork && isolation) },
      ...(hasPorts && {
        [PORTS]: { labels, driver_opts: { [`${BRIDGE_OPTION}.enable_ip_masquerade`]: 'false' } },
      }),
    },
    volumes: Object.fromEntries(volumes),
  };
}

function serviceOf(facts: FileFacts, { container, count, image, mounts }: CopyService): JsonObject {
  const { copy, origin } = facts;
  const spec = confined(container);
  const { LogConfig, Mounts } = spec.HostConfig ?? {};
  const { MaximumRetryCount, Name } = container.spec.HostConfig?.RestartPolicy ?? {};
  const volumes = [...mounts.map((mount) => mountOf(copy, mount)), ...(Mounts ?? []).map(mountWithoutDataOf)];
  const dependencies = Object.fromEntries(dependenciesOf(facts, container));
  return {
    image: spec.Image,
    'x-image': container.image.reference,
    ...(!container.wasRunning && { profiles: [STOPPED] }),
    ...(count > 1 && { scale: count }),
    ...(Object.keys(dependencies).length > 0 && { depends_on: dependencies }),
    ...(Name && { restart: MaximumRetryCount ? `${Name}:${String(MaximumRetryCount)}` : Name }),
    ...(volumes.length > 0 && { volumes }),
    ...networkOf(facts, container),
    ...settingsOfSpec(withoutDefaultsOf(image, spec)),
    ...origin.hooks?.get(container.service),
    labels: { ...spec.Labels, [COPY_LABEL]: copy.id },
    logging: { driver: LogConfig?.Type, options: LogConfig?.['Config'] },
  };
}

/** The engine has merged the image's settings into the container. Another image must bring its own. */
function withoutDefaultsOf({ Config }: Image, spec: ContainerSpec): ContainerSpec {
  const isDefault = (field: string) => isDeepStrictEqual(spec[field], Config[field]);
  const hasNoEntrypoint =
    asList(Config['Entrypoint']).length === 0 && asList(spec.Entrypoint).join('') === '';
  // An entrypoint of its own drops the command of the image.
  const hasImageEntrypoint = hasNoEntrypoint || isDefault('Entrypoint');
  const defaults = [
    ...['Healthcheck', 'StopSignal', 'User', 'WorkingDir'].filter(isDefault),
    ...(hasImageEntrypoint ? ['Entrypoint', ...['Cmd'].filter(isDefault)] : []),
  ];
  return {
    ...Object.fromEntries(Object.entries(spec).filter(([field]) => !defaults.includes(field))),
    Env: asList(spec['Env']).filter((one) => !asList(Config['Env']).includes(one)),
  };
}

function networkOf({ allowsNetwork, origin }: FileFacts, container: SavedContainer): JsonObject {
  const networking = networkingOf(container, origin.containers);
  if (networking === 'none') return { network_mode: 'none' };
  if ('owner' in networking) return { network_mode: `service:${networking.owner.service}` };
  return {
    networks: { default: { aliases: networking.aliases } },
    ...(!allowsNetwork && { dns: NO_OUTER_DNS }),
  };
}

/** Follows dependencies through services that do not start, such as a migration that has ended. */
function dependenciesOf(
  facts: FileFacts,
  { spec }: SavedContainer,
  seen: readonly string[] = [],
): [string, JsonObject][] {
  const entries = (spec.Labels?.[DEPENDS_ON_LABEL] ?? '').split(',').map((entry) => entry.split(':'));
  return entries.flatMap(([service = '', condition = 'service_started']): [string, JsonObject][] => {
    const planned = facts.plan.services.find(({ container }) => container.service === service);
    if (planned?.container.wasRunning) return [[service, { condition }]];
    const skipped = facts.origin.containers.find((one) => one.service === service);
    return skipped && !seen.includes(service) ? dependenciesOf(facts, skipped, [...seen, service]) : [];
  });
}

function isBind(kind: CopyMount['kind']): boolean {
  return kind === 'files' || kind === 'restored' || kind === 'original path';
}

function mountOf({ directory }: CopyRecord, mount: CopyMount): JsonObject {
  const { isReadOnly, kind, source, subpath, target, wasBind } = mount;
  return {
    type: isBind(kind) ? 'bind' : 'volume',
    source: kind === 'files' ? `./${path.relative(directory, source)}` : source,
    target,
    ...(isReadOnly && { read_only: true }),
    ...(kind === 'files' && { bind: { selinux: 'z', create_host_path: true } }),
    ...(kind === 'restored' && { bind: { selinux: 'z', create_host_path: false } }),
    ...(kind === 'original path' && { bind: { create_host_path: false } }),
    ...((wasBind === true || kind === 'original volume') && { volume: { nocopy: true, subpath } }),
  };
}

/** For a mount of memory, or of an image. */
function mountWithoutDataOf({
  ImageOptions,
  ReadOnly,
  Source,
  Target,
  TmpfsOptions,
  Type,
}: JsonObject): JsonObject {
  const { Mode, SizeBytes } = asObject(TmpfsOptions);
  const details =
    Type === 'tmpfs'
      ? { tmpfs: { mode: Mode, size: SizeBytes } }
      : { source: Source, image: { subpath: asObject(ImageOptions)['Subpath'] } };
  return { type: Type, target: Target, read_only: ReadOnly === true, ...details };
}

/** It is the only container in both networks, and routes no packets between them. */
function portsServiceOf({ copy, ownImage }: FileFacts): JsonObject {
  return {
    image: ownImage,
    entrypoint: ['perl', '-I/usr/local/lib/openebs', '-MPorts', '-e', 'Ports::forward(@ARGV)', '--'],
    command: copy.ports.map(
      ({ published, service, target }) => `${String(published)}=${service}:${String(target)}`,
    ),
    ports: copy.ports.map(({ published }) => `127.0.0.1:${String(published)}:${String(published)}`),
    networks: ['default', PORTS],
    dns: NO_OUTER_DNS,
    sysctls: { 'net.ipv4.ip_forward': '0' },
    restart: 'unless-stopped',
    user: '65534:65534',
    read_only: true,
    cap_drop: ['ALL'],
    security_opt: ['no-new-privileges'],
    pids_limit: 2000,
    labels: { ...UNLISTED, [COPY_LABEL]: copy.id },
    logging: { driver: 'json-file', options: { 'max-size': '1m' } },
  };
}
