/** The JSON of the commands for the snapshots of volumes. */
import { findingJson, operationJson } from '../../../cli/json/common.js';
import {
  boolean,
  byOption,
  enumOf,
  extended,
  type Fields,
  list,
  maybe,
  message,
  messages,
  named,
  number,
  object,
  string,
  strings,
} from '../../../cli/json/shape.js';
import type { VolumeStatus } from '../../../volumes/requests/volume-service.js';
import type { SnapshotMessage } from '../admin-routes.js';

export const volumeStatusJson: Fields<VolumeStatus> = {
  snapshots: maybe(number),
  snapshotSchedule: maybe(string),
  lastSnapshot: maybe(string),
  lastSnapshotAt: maybe(string),
  skippedSnapshot: maybe(message),
  longSnapshotHold: maybe(findingJson),
  snapshotDrops: maybe(list(object({ snapshot: string, fromBytes: number, toBytes: number }))),
};

export const snapshotJson = named<SnapshotMessage>('snapshot', {
  volume: string,
  name: string,
  kind: enumOf('manual', 'schedule', 'rollback', 'project', 'clone'),
  createdAt: string,
  sequence: number,
  project: maybe(string),
  periods: maybe(strings),
  operation: string,
  sizeBytes: number,
  allocatedBytes: number,
  fileSystemBytes: maybe(number),
  dataBytes: maybe(number),
  isCopy: boolean,
  exchangedWith: maybe(object({ name: string, fileSystemBytes: number })),
  whyKept: messages,
});

export const snapshotRowJson = extended(snapshotJson, { snapshot: string, size: message, onDisk: message });

export const rollbackJson = byOption(
  'dryRun',
  object({ volume: string, snapshot: snapshotJson, restart: boolean }),
  operationJson,
);
