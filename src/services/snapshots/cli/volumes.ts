/** What `volume inspect` shows about snapshots. */
import type { VolumeMessage } from '../../../admin/messages.js';
import type { Fact } from '../../../cli/output/table.js';

export function volumeFacts({ status }: VolumeMessage): Fact[] {
  return [
    ['snapshots', describeSnapshots(status)],
    ['schedule', status.snapshotSchedule],
    ['skipped', status.skippedSnapshot],
  ];
}

function describeSnapshots({
  snapshots,
  lastSnapshot = '',
  lastSnapshotAt = '',
}: VolumeMessage['status']): string {
  return snapshots === undefined
    ? ''
    : `${String(snapshots)}; the last one is ${lastSnapshot} (${lastSnapshotAt})`;
}
