/* Rewrites the most fragmented parts of a backing file on XFS or btrfs, while its writers go on. */
#include <sys/types.h>

/* What `defragment_file` is to do. */
struct defragmentation {
    /* It stops when the file has this many extents less, or when it has rewritten `most_bytes`. */
    long long extents;
    off_t most_bytes;
    /* It fails with ENOSPC before the pool has less free space than this. */
    off_t reserve_bytes;
    /* Need not be open for writing. */
    int file;
    /* A directory of the same pool, for a file without a name. */
    int directory;
    /* Gets the lines of copy.h: `progress`, and then `taken` or `failed`. If its other end closes, the work stops. */
    int reports;
};

/* Changes neither the content of the file, nor its holes, nor its times. Returns -1 if it has reported a failure. */
int defragment_file(const struct defragmentation *request);
