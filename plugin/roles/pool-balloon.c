/*
 * Lets the image of a mounted pool give space back to its disk. A file in the pool, its balloon, owns blocks that the pool must not
 * use, and their ranges in the image are holes. A part of openebs-mounter.
 *
 *   openebs-mounter pool balloon IMAGE DEVICE DIRECTORY BYTES   sets the size of the balloon
 *   openebs-mounter pool balloon IMAGE DEVICE DIRECTORY         mends the image: its holes become exactly the blocks of the balloon
 *
 * DEVICE is the loop device of IMAGE, and is mounted at DIRECTORY.
 *
 * INVARIANT: each block outside of the balloon has space on the disk, also after a power failure at any step. So the balloon is
 * durable before its holes are made, and a hole is filled durably before the balloon releases its blocks.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <linux/loop.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>
#include "pool-balloon.h"

/* As in src/dataplane/pools/file/layout.ts. */
#define BALLOON ".openebs-balloon"
#define PUNCH (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE)
#define FILL FALLOC_FL_KEEP_SIZE

struct range {
    off_t start, bytes;
};
struct ranges {
    struct range *all;
    size_t count;
};

static int by_start(const void *one, const void *other)
{
    const off_t first = ((const struct range *)one)->start, second = ((const struct range *)other)->start;
    return (first > second) - (first < second);
}

/* Finds where a part of the balloon lies in the image, in the order of the image. The caller frees `found->all`. */
static int find_ranges(int balloon, off_t from, off_t to, struct ranges *found)
{
    *found = (struct ranges){0};
    struct fiemap counting = {.fm_start = from, .fm_length = to - from};
    if (from == to)
        return 0;
    if (ioctl(balloon, FS_IOC_FIEMAP, &counting) < 0)
        return -1;
    const uint32_t count = counting.fm_mapped_extents;
    struct fiemap *map = calloc(1, sizeof *map + count * sizeof(struct fiemap_extent));
    if (map == NULL)
        return -1;
    *map = (struct fiemap){.fm_start = from, .fm_length = to - from, .fm_extent_count = count};
    found->all = calloc(count + 1, sizeof(struct range));
    const int result = found->all == NULL ? -1 : ioctl(balloon, FS_IOC_FIEMAP, map);
    for (uint32_t at = 0; result == 0 && at < count && at < map->fm_mapped_extents; at++) {
        const struct fiemap_extent *extent = &map->fm_extents[at];
        /* A block that another file shares, or whose place is unknown, never becomes a hole. */
        if (extent->fe_flags & ~(FIEMAP_EXTENT_UNWRITTEN | FIEMAP_EXTENT_LAST | FIEMAP_EXTENT_MERGED))
            continue;
        const off_t logical = extent->fe_logical, end = logical + (off_t)extent->fe_length;
        const off_t first = logical < from ? from : logical, last = end > to ? to : end;
        if (first < last)
            found->all[found->count++] = (struct range){(off_t)extent->fe_physical + first - logical, last - first};
    }
    free(map);
    if (result == 0)
        qsort(found->all, found->count, sizeof(struct range), by_start);
    return result;
}

/* Punches or fills the ranges of a part of the balloon, durably. */
static int change_ranges(int image, int mode, int balloon, off_t from, off_t to)
{
    struct ranges found;
    int result = find_ranges(balloon, from, to, &found);
    for (size_t at = 0; result == 0 && at < found.count; at++)
        result = fallocate(image, mode, found.all[at].start, found.all[at].bytes);
    free(found.all);
    return result < 0 ? -1 : fsync(image);
}

static int fill_outside(int image, int balloon, off_t balloon_bytes)
{
    struct stat file;
    struct ranges found;
    if (fstat(image, &file) < 0)
        return -1;
    int result = find_ranges(balloon, 0, balloon_bytes, &found);
    off_t start = 0;
    for (size_t at = 0; result == 0 && at <= found.count; at++) {
        const struct range next = at < found.count ? found.all[at] : (struct range){file.st_size, 0};
        if (next.start > start)
            result = fallocate(image, FILL, start, next.start - start);
        start = next.start + next.bytes;
    }
    free(found.all);
    return result < 0 ? -1 : fsync(image);
}

static int inflate(int image, int balloon, off_t present, off_t wanted)
{
    struct stat file;
    /* Behind its end, this only finds out whether the disk can make holes. */
    if (fstat(image, &file) < 0 || fallocate(image, PUNCH, file.st_size, 1) < 0)
        return -1;
    /* The sync also commits that the former owners have released these blocks: the log of XFS is in order. */
    if (fallocate(balloon, 0, present, wanted - present) < 0 || fsync(balloon) < 0)
        return -1;
    return change_ranges(image, PUNCH, balloon, present, wanted);
}

static int deflate(int image, int balloon, off_t present, off_t wanted)
{
    return change_ranges(image, FILL, balloon, wanted, present) < 0 ? -1 : ftruncate(balloon, wanted);
}

static int mend(int image, int balloon, off_t present)
{
    /* Frees what an interrupted call has left behind the end of the balloon. */
    if (ftruncate(balloon, present) < 0 || fsync(balloon) < 0 || change_ranges(image, PUNCH, balloon, 0, present) < 0)
        return -1;
    return fill_outside(image, balloon, present);
}

/* If somebody deleted or defragmented the balloon, the pool would write into holes. */
static int set_immutable(int file, int is_immutable)
{
    int flags;
    if (ioctl(file, FS_IOC_GETFLAGS, &flags) < 0)
        return -1;
    flags = is_immutable ? flags | FS_IMMUTABLE_FL : flags & ~FS_IMMUTABLE_FL;
    return ioctl(file, FS_IOC_SETFLAGS, &flags);
}

/* The ranges of any other file system would be holes in the data of this one. */
static int require_same_pool(int image, int device, int directory)
{
    struct stat file, loop, root;
    struct loop_info64 info;
    if (fstat(image, &file) < 0 || fstat(device, &loop) < 0 || fstat(directory, &root) < 0 || ioctl(device, LOOP_GET_STATUS64, &info) < 0)
        return -1;
    if (root.st_dev == loop.st_rdev && info.lo_device == file.st_dev && info.lo_inode == file.st_ino && info.lo_offset == 0)
        return 0;
    errno = ENODEV;
    return -1;
}

static int change(int image, int directory, const char *bytes)
{
    struct stat found;
    const int flags = O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC;
    /* An earlier call that was killed may still be in its last system call. */
    const int lock = openat(directory, BALLOON, O_RDONLY | O_CREAT | flags, 0600);
    if (lock < 0 || flock(lock, LOCK_EX) < 0 || set_immutable(lock, 0) < 0)
        return -1;
    const int balloon = openat(directory, BALLOON, O_RDWR | flags);
    int result = balloon < 0 ? -1 : fstat(balloon, &found);
    if (result == 0 && bytes == NULL)
        result = mend(image, balloon, found.st_size);
    else if (result == 0)
        result = (atoll(bytes) > found.st_size ? inflate : deflate)(image, balloon, found.st_size, atoll(bytes));
    const int reason = errno;
    if (set_immutable(lock, 1) < 0)
        return -1;
    errno = reason;
    return result;
}

int run_pool_balloon(const char *image_name, const char *device_name, const char *directory_name, const char *bytes)
{
    const int image = open(image_name, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    const int device = image < 0 ? -1 : open(device_name, O_RDONLY | O_CLOEXEC);
    const int directory = device < 0 ? -1 : open(directory_name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory >= 0 && require_same_pool(image, device, directory) == 0 && change(image, directory, bytes) == 0)
        return 0;
    fprintf(stderr, "cannot change the balloon of %s: %s\n", image_name, strerror(errno));
    return 1;
}
