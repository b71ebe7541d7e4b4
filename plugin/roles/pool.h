/* What pool.c and mounter.c share. */
#include <sys/types.h>

/* Runs `openebs-mounter pool WORDS...`, and returns its exit code. */
int run_pool_command(int count, char **words);

/* Attaches a file to a free loop device. `bytes` is its size limit, 0 for none. Returns -1 and sets errno if it fails. */
int configure(int device, int file, off_t bytes, int sector_bytes, const char *name);

/* Whether another program has the file open for writing. */
int has_writer(const char *name);
