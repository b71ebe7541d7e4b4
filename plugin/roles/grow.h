/* Each function can be repeated and makes nothing smaller. It returns -1 and sets errno if it fails, and leaves its files open. */
#include <stdint.h>
#include <sys/types.h>

/* Extends a backing file to at least this size, also while a target or a loop device uses it. */
int grow_file(const char *name, off_t bytes);

/* Frees the blocks that are reserved beyond the end of a backing file. Its size and its data stay. */
int trim_file(const char *name);

/* Gives a loop device the size that its file has now. */
int grow_device(const char *name);

/*
 * Extends the file system that is mounted at the directory to `bytes`, the size of its block device. `device` is its st_dev. Needs
 * CAP_SYS_RESOURCE for ext4, and CAP_SYS_ADMIN for xfs.
 */
int grow_file_system(const char *directory, dev_t device, uint64_t bytes);
