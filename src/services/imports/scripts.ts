/**
 * The shell scripts of the jobs in directories.ts. A script finds each mount in a variable: `$from` for the
 * target `/from`.
 */

export const MISSING = 3;
/** `rmdir` and `mv --no-copy` cannot lose a file. A directory may also be a symbolic link to one. */
const EXISTS = 'exists() { [ -e "$1" ] || [ -L "$1" ]; }';
const SYNC = 'for one in "${1%/*}" "${2%/*}" "$volumes"; do [ ! -d "$one" ] || sync "$one"; done';
/** Makes the arguments absolute. */
export const IN_VOLUMES = 'set -- "$volumes/$1" "$volumes/$2"';
export const SET_ASIDE = `${EXISTS}
  if exists "$1"; then
    if exists "$2"; then rmdir "$2"; fi
    mv --no-copy -T "$1" "$2"
  fi
  ${SYNC}`;
export const PUT_BACK = `${EXISTS}
  if ! exists "$1"; then
    exists "$2" || exit ${String(MISSING)}
    mv --no-copy -T "$2" "$1"
  elif exists "$2"; then
    rmdir "$2" || mv --no-copy -T "$2" "$1"
  fi
  ${SYNC}`;
/** Lists the files that have changed on either side, and runs the rest of the arguments for them. */
export const CHANGED = `since=$1; shift
  for side in "$from" "$to"; do find "$side" -type f -newerct "@$since" -printf '%P\\0' || exit; done >/tmp/changed-$$
  exec "$@" --checksum --from0 --files-from=/tmp/changed-$$ --ignore-missing-args`;
/** Each change of a file or of its name sets this time, in the file or in its directory. */
export const ANY_CHANGE = `look() { find "$1" -newerct "@$2" -printf 'changed\\n' -quit || echo unknown; }
  look "$2" "$1" & look "$3" "$1"; wait`;
const MOUNTS = `cut -d' ' -f5 /proc/self/mountinfo | sed -n "s,^$from/,,p" | sort -u`;
/** Uses the type of the file system instead of the device number, which can change with each boot. */
const IDENTITY = `"$(stat -f -c %t "$from") $(stat -c %i-%.9W "$from") $(${MOUNTS} | cksum)"`;
export const INSPECT = `echo ${IDENTITY}; ls -AU "$from" | head -c 1 | wc -c; ${MOUNTS}`;
export const ON_PAIR = 'exec "$@" "$from/" "$to/"';
/** An exit code that rsync does not use. */
export const OTHER_DIRECTORY = 90;
/**
 * A copy deletes files that its source lacks. So the same job checks the source's identity first, and nothing
 * can replace it in between.
 */
export const IF_SAME = `[ ${IDENTITY} = "$1" ] || exit ${String(OTHER_DIRECTORY)}; shift; ${ON_PAIR}`;
