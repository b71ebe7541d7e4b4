/* Copies and deletes backing files, for snapshots. */
#include <sys/types.h>

/* What a file consists of. */
struct file_measure {
    off_t data_bytes;
    /* 0 if its file system does not tell. */
    unsigned long long extents;
};

/* Returns -1 and sets errno if it fails. */
int measure_file(int file, struct file_measure *found);

/* Returns 1 if files in the file system of this open file or directory can share blocks. */
int can_share_blocks(int file);

/*
 * Gives the empty `file` the attribute NOCOW of `source`. btrfs shares blocks only between files that agree in it, and a volume needs it
 * to overwrite in a full pool (replica-directory.ts).
 */
void copy_nocow(int source, int file);

/* What `duplicate_file` is to do. */
struct duplication {
    /*
     * share: share the blocks if the pool can, else copy. copy: make a sparse copy. thick: copy, and allocate the holes too.
     * draft, and then complete with the same directory: the two passes of draft.h.
     */
    const char *mode;
    /* The new file has at least this size. */
    off_t least_bytes;
    /* A copy stops with ENOSPC before the pool has less free space than this. */
    off_t reserve_bytes;
    int source;
    /* Gets the new file, disk.img. */
    int directory;
    /*
     * Gets these lines. If its other end closes, the copy stops.
     *   progress DONE TOTAL     in bytes, regularly
     *   taken shared|copied     the source may change again
     *   synced                  the new file is on the disk
     *   failed ERRNO TEXT       the new file is empty again
     */
    int reports;
};

/* Makes a file with the content of another one, which nobody may change meanwhile, except for a draft. Returns -1 if it has reported a failure. */
int duplicate_file(const struct duplication *request);

/* Deletes what it can of the contents of a directory, and closes it. Follows no link, and descends at most `depth` levels. */
void erase_directory(int directory, int depth);
