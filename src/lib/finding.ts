/** A problem or a note, with its remedy. */
export interface Finding {
  /** `wrong` means that something does not work, or is at risk. A `note` only informs. */
  readonly level: 'wrong' | 'note';
  /** What the finding is about, for example `etcd`, `host b` or `volume db`. */
  readonly object: string;
  /** The problem and its cause. */
  readonly what: string;
  /** The consequence, and what the plugin does about it. May be empty. */
  readonly meanwhile: string;
  /** What the user should do. May be empty for a note. */
  readonly todo: string;
}

/** Returns a finding about something that does not work, or is at risk. */
export function wrong(object: string, what: string, todo: string, meanwhile = ''): Finding {
  return { level: 'wrong', object, what, meanwhile, todo };
}

/** Returns a finding that only informs. */
export function note(object: string, what: string, todo = ''): Finding {
  return { level: 'note', object, what, meanwhile: '', todo };
}
