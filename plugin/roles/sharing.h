/* Each function returns -1 and sets errno if it fails, and leaves its files open. */
#include <stdint.h>

/* The blocks of a file, in bytes. */
struct block_counts {
    uint64_t written;
    /* Allocated in advance, and never written. */
    uint64_t unwritten;
    /* Those of both kinds that another file has too. */
    uint64_t shared;
};

/* Counts the blocks of a file. Takes some microseconds for each extent, and does not make its writers wait that long. */
int count_blocks(const char *name, struct block_counts *counts);

/*
 * Makes xfs allocate only the blocks that are written when a shared block of this file changes. By default it takes 128 KiB
 * around each, and keeps them while the file is open. A directory passes the setting on to new files, and a file to its clones.
 */
int unshare_single_blocks(const char *name);
