/** What `status` says about the snapshots of volumes. */
import type { VolumeMessage } from '../../admin/messages.js';
import { count } from '../../lib/text.js';
import { size } from '../../lib/size.js';
import { span } from '../../lib/duration.js';
import {
  about,
  type Finding,
  note,
  type ServiceStatus,
  type StatusPart,
  type StatusSources,
  wrong,
} from '../../admin/status/finding.js';
import { advice, command } from '../../lib/remedy.js';

export const status: ServiceStatus = { read };

async function read({ documents }: StatusSources): Promise<StatusPart> {
  const { volumes } = (await documents).volumes;
  return {
    findings: snapshotFindings(volumes),
    lines: [['snapshots', snapshotsLine(volumes, Date.now())]],
    volumeCounts: { snapshots: countSnapshots(volumes) },
  };
}

export function snapshotFindings(volumes: readonly VolumeMessage[]): Finding[] {
  return [
    ...skippedSnapshotFindings(volumes),
    ...longHoldFindings(volumes),
    ...snapshotDropFindings(volumes),
  ];
}

function* skippedSnapshotFindings(volumes: readonly VolumeMessage[]): Generator<Finding> {
  for (const { name, status } of volumes) {
    if (status.skippedSnapshot === undefined) continue;
    const end = command`docker openebs volume update ${name} -o snapshots=none`;
    yield about(
      { volumes: [name] },
      wrong(
        'snapshot-skipped',
        `volume ${name}`,
        `its schedule skipped a snapshot ${status.skippedSnapshot}`,
        advice`remove the cause, or end the schedule: ${end}`,
        'its earlier snapshots stay, and the plugin retries at least once an hour',
      ),
    );
  }
}

/** The report of a skip has the same remedy. */
function* longHoldFindings(volumes: readonly VolumeMessage[]): Generator<Finding> {
  for (const { status } of volumes)
    if (status.longSnapshotHold && status.skippedSnapshot === undefined) yield status.longSnapshotHold;
}

function* snapshotDropFindings(volumes: readonly VolumeMessage[]): Generator<Finding> {
  for (const { name, status } of volumes)
    for (const { snapshot, fromBytes, toBytes } of status.snapshotDrops ?? []) {
      const key = `${name}@${snapshot}`;
      const remove = command`docker openebs snapshot rm ${key}`;
      const finding = note(
        'snapshot-kept',
        `volume ${name}`,
        `its files have shrunk from ${size(fromBytes)} to ${size(toBytes)}, so snapshot ${snapshot} does not expire`,
        advice`to look at the former files: docker volume create -d openebs -o from=${key} ${name}-before. Only if nothing is missing: ${remove}`,
      );
      yield about({ key }, finding);
    }
}

function countSnapshots(volumes: readonly VolumeMessage[]): number {
  return volumes.reduce((sum, { status }) => sum + (status.snapshots ?? 0), 0);
}

/** For example `12, of 3 volumes; the last one 5 min ago`. Empty without snapshots. */
function snapshotsLine(volumes: readonly VolumeMessage[], now: number): string {
  const times = volumes.flatMap(({ status: { lastSnapshotAt } }) =>
    lastSnapshotAt === undefined ? [] : Date.parse(lastSnapshotAt),
  );
  if (times.length === 0) return '';
  const age = span(Math.max(0, now - Math.max(...times)) / 1000);
  return `${String(countSnapshots(volumes))}, of ${count(times.length, 'volume')}; the last one ${age} ago`;
}
