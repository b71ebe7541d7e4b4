/** Reads the labels of offen/docker-volume-backup, by which a container asks for a stop or a dump. */
import { labelsOf } from '../../../docker/container-labels.js';
import { asText, type JsonObject } from '../../../lib/json.js';

/** When a command runs: before or after the snapshot. */
export type Phase = 'pre' | 'post';

/** A command in a label. */
export interface LabeledCommand {
  /** The whole name of the label. */
  readonly label: string;
  readonly text: string;
  /** Empty: the user of the container. */
  readonly user: string;
}

/** What a container asks of a backup. */
export interface BackupLabels extends Readonly<Record<Phase, LabeledCommand | null>> {
  /** `for good`: the backup does not restart the container. */
  readonly stop: 'for the snapshot' | 'for good' | null;
  /** The labels that do not count, because the image may have set them. */
  readonly ignored: readonly string[];
}

const PREFIX = 'docker-volume-backup.';

/**
 * Returns what the labels of a container ask of a backup. An image must not be able to stop its container, or
 * to run commands as another user.
 * @param image its inspection; null if it was removed
 */
export function backupLabelsOf(container: JsonObject, image: JsonObject | null): BackupLabels {
  const labels = labelsOf(container);
  const names = Object.keys(labels).filter((name) => name.startsWith(PREFIX));
  const ignored = names.filter((name) => image === null || labelsOf(image)[name] === labels[name]);
  const valueOf = (label: string) => (ignored.includes(label) ? '' : asText(labels[label]));
  const commandOf = (phase: Phase): LabeledCommand | null => {
    // `exec` is the older name.
    const label = [`${PREFIX}archive-${phase}`, `${PREFIX}exec-${phase}`].find((one) => valueOf(one) !== '');
    return label === undefined ? null : { label, text: valueOf(label), user: valueOf(`${label}.user`) };
  };
  // Any other value names a group of containers. Groups are ignored: the volume already identifies the
  // backup.
  const isSet = (name: string) => !['', 'false'].includes(valueOf(`${PREFIX}${name}`));
  const forGood = isSet('stop-during-backup-no-restart') ? 'for good' : null;
  const stop = isSet('stop-during-backup') ? 'for the snapshot' : forGood;
  return { stop, pre: commandOf('pre'), post: commandOf('post'), ignored };
}
