/** What a service adds to the command. Its cli/index.ts exports this. */
import type { Command } from './command-line/declaration.js';
import type { ServiceActions } from './command.js';
import type { ServiceViews } from './service-views.js';
import type { Fields } from './json/shape.js';
import type { VolumeStatus } from '../volumes/requests/volume-service.js';
import type { EventNames } from '../docker/event-names.js';

/**
 * Each start of the command loads this object, so keep it small: a command loads its code only when it runs.
 */
export interface CliExtension extends ServiceViews, ServiceActions {
  readonly commands?: readonly Command[];
  /** The summary of each new group in the help, by the first word of its commands. */
  readonly groups?: Readonly<Record<string, string>>;
  /** Each takes the place of the command with its name, to add options or output to it. */
  readonly replacements?: readonly Command[];
  /** For the reference, and for the completion of `events --type`. */
  readonly eventNames?: EventNames;
  /** Its options of volumes that can change, which the help of `volume update` lists. */
  readonly changeableOptions?: readonly string[];
  /** The fields that it adds to the status of a volume, for the JSON of `volume ls` and `volume inspect`. */
  readonly volumeStatus?: Fields<VolumeStatus>;
}
