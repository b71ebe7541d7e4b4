import type { VolumeExtension } from '../../volumes/extensions.js';
import { checkNewSchedule, findLongHold, MAX_HOLD_MS } from './schedule-limits.js';
import { snapshotFields, type SnapshotFields, snapshotOptions } from './volume-fields.js';

export const volumeExtension: VolumeExtension<SnapshotFields> = {
  options: snapshotOptions,
  fields: snapshotFields,
  derivedFields: ['snapshots'] satisfies (keyof SnapshotFields)[],
  async checkUpdate(ctx, host, volume, { snapshotSchedule }) {
    if (snapshotSchedule !== undefined) await checkNewSchedule(ctx, host, volume, snapshotSchedule);
  },
  afterUpdate: (volume, { snapshotSchedule }) =>
    snapshotSchedule === undefined ? volume : snapshotFields.with(volume, { snapshotSkip: undefined }),
  status(_host, volume) {
    const { snapshots, snapshotSchedule, snapshotSkip: skip } = snapshotFields.of(volume);
    const hold = snapshotSchedule === '' ? undefined : findLongHold([volume], MAX_HOLD_MS);
    return {
      ...(hold && { longSnapshotHold: hold }),
      ...(skip && { skippedSnapshot: `at ${skip.at}: ${skip.reason}` }),
      ...(snapshots && {
        snapshots: snapshots.count,
        lastSnapshot: snapshots.newest,
        lastSnapshotAt: snapshots.newestAt,
      }),
      ...(snapshots?.drops && { snapshotDrops: snapshots.drops }),
    };
  },
};
