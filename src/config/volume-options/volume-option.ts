/** How an option of volumes is declared. options.ts collects the declarations. */
import type { z } from 'zod';
import type { FileSystem } from '../values.js';
import type { Description } from './other-options.js';

/** The entry's key is the name of the field in the volume's record. */
export interface VolumeOption<T> extends Description {
  /**
   * The schema of the value, for user input and for records. Keep it strict: values end up in paths, and in
   * arguments of programs that run as root.
   */
  readonly record: z.ZodType<T>;
  /**
   * The default. It also applies to volumes that are older than the option. Null: a setting of the plugin
   * gives the default (OptionDefaults).
   */
  readonly fallback: NoInfer<T> | null;
  /** Converts the user's text to a value; null if it has another form. Missing: the value is the text. */
  read?(text: string, fs: FileSystem): unknown;
  /** The opposite of `read`. Missing: the value as it is. */
  show?(value: T): string;
  /** `docker volume inspect` shows the field. */
  readonly isInspected?: boolean;
  /** `docker openebs volume update` can change it. */
  readonly isChangeable?: boolean;
  /**
   * What a clone gets. `same`: the value of its origin, because the data depends on it. `default`: that
   * value, unless the user gives another one. Missing: nothing from its origin.
   */
  readonly inClone?: 'same' | 'default';
}

/** The options that services add, by their fields in the volume's record. */
export type ServiceOptions = Readonly<Record<string, VolumeOption<unknown>>>;

/** Declares an option. The compiler takes the type of its value from `record`. */
export const option = <T>(entry: VolumeOption<T>): VolumeOption<T> => entry;
