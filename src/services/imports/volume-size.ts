/** The options with which a new volume has no limit that its original did not have. Pure functions. */
import { formatSize, parseSize } from '../../lib/size.js';

type Options = Readonly<Record<string, string>>;

/** With these features, an xfs sets 0.7 % of its size aside: an empty one of 8 TiB shows 57 GiB as used. */
const LEAN_XFS = '-m reflink=0,finobt=0,inobtcount=0';

/**
 * Adds the options of a volume that is as large as its disk, unless the user has chosen a size. Only an xfs
 * grows while it is mounted on every host, adds inodes as needed, and costs the same at any size.
 */
export function withoutSizeLimit(options: Options): Options {
  const { autogrow = 'disk', fs = 'xfs', provision, size } = options;
  if (size !== undefined || autogrow !== 'disk' || provision === 'thick') return options;
  return { autogrow, fs, ...(fs === 'xfs' && { mkfs: LEAN_XFS }), ...options };
}

/** Says what follows the name of the volume in a remark. */
export function describeSize(size: string, { autogrow }: Options): string {
  if (autogrow === 'disk') return 'can use all free space of its pool';
  return `has a size of ${formatSize(parseSize(size) ?? 0)}`;
}
