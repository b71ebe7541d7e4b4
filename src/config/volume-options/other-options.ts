/** The options of `docker volume create` that are not stored with the volume. */
import { strategies } from '../../lib/placement.js';

/** How `-o help`, messages and docs/volumes.md describe an option. */
export interface Description {
  readonly name: string;
  /** What other drivers call it: for suggestions in error messages. */
  readonly otherNames?: readonly string[];
  readonly meaning: string;
  readonly allowed: string;
}

/** Options that no record keeps. */
export const otherOptions: readonly (Description & { readonly fallback: string })[] = [
  // These choose the host (lib/placement.ts).
  {
    name: 'host',
    meaning: 'host that stores the volume',
    allowed: 'its name or ID',
    fallback: '',
  },
  {
    name: 'constraint',
    meaning: 'rules for the host that stores the volume, such as "disk==ssd"',
    allowed: 'KEY==VALUE, KEY!=VALUE, separated by commas',
    fallback: '',
  },
  {
    name: 'affinity',
    meaning: '==: on the host of another volume, container or image; !=: on any other host',
    allowed: 'volume==NAME, container!=NAME, image==NAME',
    fallback: '',
  },
  {
    name: 'strategy',
    meaning: 'which of several possible hosts stores the volume',
    allowed: strategies.join(', '),
    fallback: 'local',
  },
  { name: 'help', meaning: 'print this table and create nothing', allowed: 'any value', fallback: '' },
];
