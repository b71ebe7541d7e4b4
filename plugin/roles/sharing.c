/* Tells how much space a backing file needs because it shares blocks with other files. A part of openebs-mounter. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <sys/ioctl.h>
#include <sys/vfs.h>
#include "sharing.h"

/* Writers of the file wait for each call. */
enum { EXTENTS_PER_CALL = 512 };

static int open_untrusted(const char *name) { return open(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC); }

static void add_extent(struct block_counts *counts, const struct fiemap_extent *extent)
{
    if (extent->fe_flags & FIEMAP_EXTENT_UNWRITTEN)
        counts->unwritten += extent->fe_length;
    else
        counts->written += extent->fe_length;
    if (extent->fe_flags & FIEMAP_EXTENT_SHARED)
        counts->shared += extent->fe_length;
}

int count_blocks(const char *name, struct block_counts *counts)
{
    static union {
        struct fiemap map;
        char bytes[sizeof(struct fiemap) + EXTENTS_PER_CALL * sizeof(struct fiemap_extent)];
    } request;
    struct fiemap *map = &request.map;
    const int file = open_untrusted(name);
    if (file < 0)
        return -1;
    *counts = (struct block_counts){0};
    for (uint64_t start = 0;;) {
        *map = (struct fiemap){.fm_start = start, .fm_length = FIEMAP_MAX_OFFSET - start, .fm_extent_count = EXTENTS_PER_CALL};
        if (ioctl(file, FS_IOC_FIEMAP, map) < 0)
            return -1;
        for (uint32_t at = 0; at < map->fm_mapped_extents; at++) {
            const struct fiemap_extent *extent = &map->fm_extents[at];
            add_extent(counts, extent);
            start = extent->fe_logical + extent->fe_length;
        }
        if (map->fm_mapped_extents < EXTENTS_PER_CALL)
            return 0;
    }
}

int unshare_single_blocks(const char *name)
{
    struct statfs pool;
    struct fsxattr attributes;
    const int file = open_untrusted(name);
    if (file < 0 || fstatfs(file, &pool) < 0 || ioctl(file, FS_IOC_FSGETXATTR, &attributes) < 0)
        return -1;
    if (attributes.fsx_cowextsize == pool.f_bsize)
        return 0;
    attributes.fsx_xflags |= FS_XFLAG_COWEXTSIZE;
    attributes.fsx_cowextsize = pool.f_bsize;
    return ioctl(file, FS_IOC_FSSETXATTR, &attributes);
}
