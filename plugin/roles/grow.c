/* Makes a volume larger: its backing file, its loop device, and its mounted file system. A part of openebs-mounter. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <linux/loop.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>
#include "grow.h"

/* The headers of Linux lack these (fs/ext4/ext4.h, fs/xfs/libxfs/xfs_fs.h). */
struct xfs_geometry {
    uint32_t block_bytes, unused[6], inode_percent;
    uint64_t blocks, rest[9];
};
struct xfs_growth {
    uint64_t blocks;
    uint32_t inode_percent;
};
#define EXT4_RESIZE _IOW('f', 16, uint64_t)
#define XFS_GEOMETRY _IOR('X', 100, struct xfs_geometry)
#define XFS_GROW _IOW('X', 110, struct xfs_growth)

/* Opens a backing file and reads its size. The lock lasts until the process ends. */
static int open_locked(const char *name, struct stat *found)
{
    char copy[PATH_MAX];
    snprintf(copy, sizeof copy, "%s", name);
    /* A request that has waited for the disk must not undo a later one. The lock of the file itself belongs to its writer. */
    const int directory = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory < 0 || flock(directory, LOCK_EX) < 0)
        return -1;
    const int file = open(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    return file < 0 || fstat(file, found) < 0 ? -1 : file;
}

/* Unlike ftruncate, this works for a file that is open only for reading. */
static int set_size(int file, off_t bytes)
{
    char open_file[32];
    snprintf(open_file, sizeof open_file, "/proc/self/fd/%d", file);
    return truncate(open_file, bytes);
}

int grow_file(const char *name, off_t bytes)
{
    struct stat found;
    const int file = open_locked(name, &found);
    if (file < 0 || (found.st_size < bytes && set_size(file, bytes) < 0))
        return -1;
    return fsync(file);
}

int trim_file(const char *name)
{
    struct stat found;
    const int file = open_locked(name, &found);
    return file < 0 || set_size(file, found.st_size) < 0 ? -1 : fsync(file);
}

int grow_device(const char *name)
{
    const int device = open(name, O_RDONLY | O_CLOEXEC);
    return device < 0 ? -1 : ioctl(device, LOOP_SET_CAPACITY, 0);
}

static int grow_xfs(int root, uint64_t bytes)
{
    struct xfs_geometry now;
    if (ioctl(root, XFS_GEOMETRY, &now) < 0)
        return -1;
    const struct xfs_growth wanted = {.blocks = bytes / now.block_bytes, .inode_percent = now.inode_percent};
    /* The same request can shrink an xfs. */
    return wanted.blocks > now.blocks ? ioctl(root, XFS_GROW, &wanted) : 0;
}

static int grow_mounted(int root, uint64_t bytes)
{
    struct statfs found;
    if (fstatfs(root, &found) < 0)
        return -1;
    if (found.f_type == XFS_SUPER_MAGIC)
        return grow_xfs(root, bytes);
    const uint64_t blocks = bytes / (uint64_t)found.f_bsize;
    return ioctl(root, EXT4_RESIZE, &blocks);
}

int grow_file_system(const char *directory, dev_t device, uint64_t bytes)
{
    struct stat found;
    const int root = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (root < 0 || fstat(root, &found) < 0)
        return -1;
    /* If the volume was unmounted meanwhile, this is a file system of the host. */
    if (found.st_dev != device) {
        errno = ENODEV;
        return -1;
    }
    /* The plugin records the new size next, so it must survive a power failure. */
    return grow_mounted(root, bytes) < 0 ? -1 : syncfs(root);
}
