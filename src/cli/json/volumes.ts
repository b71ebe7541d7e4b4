/** The JSON of the commands for volumes, their placement and their pools. */
import type { VolumeMessage } from '../../admin/messages.js';
import type { PoolView } from '../../volumes/pools/pool-service.js';
import type { VolumeStatus } from '../../volumes/requests/volume-service.js';
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { TrashRestoreResult } from '../../volumes/trash/trash-service.js';
import {
  boolean,
  byOption,
  enumOf,
  extended,
  type Fields,
  lines,
  list,
  map,
  maybe,
  message,
  named,
  number,
  object,
  type ObjectShape,
  type Shape,
  string,
  strings,
  withRows,
} from './shape.js';

const statusOfCore: Fields<VolumeStatus> = {
  id: maybe(string),
  state: maybe(
    enumOf(
      'creating',
      'ready',
      'full',
      'unhealthy',
      'unavailable',
      'lost',
      'unknown',
      'removing',
      'unreadable',
    ),
  ),
  size: maybe(message),
  sizeBytes: maybe(number),
  autogrowBytes: maybe(number),
  fs: maybe(string),
  pool: maybe(string),
  provision: maybe(string),
  from: maybe(string),
  node: maybe(string),
  host: maybe(string),
  target: maybe(string),
  iqn: maybe(string),
  vsm: maybe(enumOf('awake', 'asleep')),
  attachedTo: maybe(string),
  attachedHost: maybe(string),
  admittedFrom: maybe(string),
  access: maybe(string),
  mountsHere: maybe(number),
  usedBytes: maybe(number),
  freeBytes: maybe(number),
  files: maybe(number),
  freeFiles: maybe(number),
  resize: maybe(message),
  clone: maybe(message),
  populating: maybe(message),
  error: maybe(message),
  restorable: maybe(message),
  repaired: maybe(message),
};

/** @param ofServices the fields that the services add to its status */
export function volumeWith(ofServices: readonly Fields<VolumeStatus>[]): ObjectShape<VolumeMessage> {
  const status = ofServices.reduce((all, more) => ({ ...all, ...more }), statusOfCore);
  return named<VolumeMessage>('volume', {
    name: string,
    createdAt: string,
    mountpoint: string,
    hostMountpoint: maybe(string),
    allocatedBytes: maybe(number),
    status: object(status),
  });
}

/** A volume with the columns of `volume ls`. */
export type VolumeRow = VolumeMessage &
  Readonly<Record<'state' | 'size' | 'used' | 'fs' | 'dataOn' | 'attachedTo' | 'problem', string>>;

export type DeletedVolumeRow = DeletedVolumeView & Readonly<Record<'size' | 'onDisk' | 'dataOn', string>>;

export const deletedVolume = named<DeletedVolumeView>('deleted volume', {
  name: string,
  id: string,
  sizeBytes: number,
  hasNoLimit: maybe(boolean),
  allocatedBytes: number,
  fs: string,
  pool: string,
  node: string,
  host: string,
  deletedAt: string,
  expiresAt: string,
});

export function volumeListOf(
  volume: ObjectShape<VolumeMessage>,
): Shape<readonly VolumeRow[] | readonly DeletedVolumeRow[]> {
  const deletedRow = extended(deletedVolume, { size: message, onDisk: message, dataOn: string });
  const row = extended(volume, {
    state: string,
    size: message,
    used: message,
    fs: string,
    dataOn: string,
    attachedTo: string,
    problem: message,
  });
  return byOption('deleted', lines(deletedRow), lines(row));
}

export const restoredVolumeJson = object<TrashRestoreResult>({
  name: string,
  restored: deletedVolume,
  others: list(deletedVolume),
  purged: maybe(message),
});

export const updatedVolumeJson = object({ volume: string, options: map(string) });

export const adoptedVolumeJson = object({ volume: string });

export const forgottenVolumesJson = object({ forgotten: strings });

const verdict = object({ host: string, hostname: string, isPossible: boolean, reason: message });

export const placementJson = byOption(
  'container',
  object({ host: string, why: message }),
  withRows(object({ hosts: list(verdict) }), 'hosts'),
);

export const placementDefaultJson = object({ options: string });

const pool = object<PoolView>({
  name: string,
  kind: string,
  source: string,
  node: string,
  host: string,
  sizeBytes: number,
  freeBytes: number,
  claimedBytes: number,
  growthBytes: number,
  volumes: number,
  hasInstantSnapshots: maybe(boolean),
  problem: message,
});

export const poolRowJson = extended(pool, {
  size: message,
  free: message,
  reserved: message,
  snapshots: string,
});
