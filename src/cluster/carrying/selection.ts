/**
 * Chooses the records that a host carries along when it joins or leaves a cluster: those of the volumes that
 * it stores, and the settings that they need. Pure functions.
 */
import { hash } from 'node:crypto';
import type { CarriedKind, ClusterExtension } from '../extension.js';
import { keys } from '../state/keys.js';
import { type AttachmentRecord, records, type TargetRecord, type VolumeRecord } from '../state/records.js';
import type { Entry } from '../state/state.js';
import type { BroughtNames } from '../join/protocol.js';

export type StoredRecord = Pick<Entry, 'key' | 'value'>;

/** Returns the records with a prefix. */
export type ListRecords = (prefix: string) => readonly StoredRecord[];

/** A volume with the records that belong to it. */
export interface VolumeBundle {
  readonly volume: VolumeRecord;
  readonly target: TargetRecord | null;
  readonly attachment: AttachmentRecord | null;
}

const notifications: CarriedKind = {
  key: keys.notifications,
  identify: (stored) => records.notification.decodeOrNull(stored)?.secretUrl,
  note: 'where both had a URL of the same kind for notifications, that of the cluster stays: "docker openebs notify ls"',
};

/** Returns the kinds of settings of the core and of the services. */
export function carriedKindsOf(extensions: readonly ClusterExtension[], node: string): CarriedKind[] {
  return [notifications, ...extensions.flatMap((one) => one.carriedKinds?.(node) ?? [])];
}

export function isOfKind({ key }: Pick<StoredRecord, 'key'>, kind: CarriedKind): boolean {
  return kind.key.endsWith('/') ? key.startsWith(kind.key) : key === kind.key;
}

export function listerOf(all: readonly StoredRecord[]): ListRecords {
  return (prefix) => all.filter(({ key }) => key.startsWith(prefix));
}

/** Skips unreadable records. */
export function bundlesOf(list: ListRecords): VolumeBundle[] {
  const targets = new Map(records.target.decodeAll(list(keys.targets)).map((one) => [one.volumeId, one]));
  const attachments = new Map(
    records.attachment.decodeAll(list(keys.attachments)).map((one) => [one.volumeId, one]),
  );
  return records.volume.decodeAll(list(keys.volumes)).map((volume) => ({
    volume,
    target: targets.get(volume.id) ?? null,
    attachment: attachments.get(volume.id) ?? null,
  }));
}

export function recordsOf({ attachment, target, volume }: VolumeBundle): StoredRecord[] {
  return [
    { key: keys.volume(volume.name), value: records.volume.encode(volume) },
    ...(target ? [{ key: keys.target(volume.id), value: records.target.encode(target) }] : []),
    ...(attachment
      ? [{ key: keys.attachment(volume.id), value: records.attachment.encode(attachment) }]
      : []),
  ];
}

/** False while the data is incomplete, or may still go back to the old host of a move. */
export function isCarriedBy({ replicas: [active], status }: VolumeRecord, node: string): boolean {
  return active.node === node && status !== 'creating' && active.state !== 'cutover';
}

/** Operations and other hosts stay behind, so a volume loses their reservations, replicas and attachments. */
export function selectCarried(
  list: ListRecords,
  node: string,
  kinds: readonly CarriedKind[],
): StoredRecord[] {
  const ofVolumes = bundlesOf(list)
    .filter(({ volume }) => isCarriedBy(volume, node))
    .flatMap(({ attachment, target, volume }) =>
      recordsOf({
        volume: { ...volume, replicas: [volume.replicas[0]], reservation: undefined },
        target,
        attachment: attachment?.node === node ? attachment : null,
      }),
    );
  const settings = kinds.flatMap((kind) => list(kind.key).filter((stored) => isOfKind(stored, kind)));
  return [...ofVolumes, ...settings.map(({ key, value }) => ({ key, value }))];
}

/** A hash, because what identifies a setting can be a secret. */
export function identityOf(stored: StoredRecord, kind: CarriedKind): string {
  return hash('sha256', kind.identify?.(stored) ?? '');
}

/** What a joining host tells the cluster about these records. */
export function namesOf(carried: readonly StoredRecord[], kinds: readonly CarriedKind[]): BroughtNames {
  return {
    volumes: bundlesOf(listerOf(carried)).map(({ volume: { id, name, replicas } }) => {
      const [{ generation, pool }] = replicas;
      return { id, name, generation, pool };
    }),
    settings: kinds.flatMap((kind) =>
      carried
        .filter((stored) => isOfKind(stored, kind))
        .map((stored) => ({ key: stored.key, identity: identityOf(stored, kind) })),
    ),
  };
}
