/*
 * A part of openebs-mounter (see draft.h). XFS locks a file while it shares its blocks, and that takes longer with each extent. A database
 * splits its file into many: each write to a shared block makes one or two more.
 *
 * XFS never overwrites a block that two files share. So where both have the same block at the same offset, they have the same content.
 * That does not hold for btrfs, whose compressed extents have no such addresses.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/vfs.h>
#include <unistd.h>
#include "draft.h"

/* While a draft is made, writers wait for this many extents at a time. */
enum { EXTENTS_PER_CALL = 512 };

/* An extent with any other flag has no reliable address. */
#define PLAIN_FLAGS (FIEMAP_EXTENT_LAST | FIEMAP_EXTENT_SHARED | FIEMAP_EXTENT_MERGED)

/* Walks through the extents of a file. */
struct cursor {
    int file;
    uint32_t next;
    int is_exhausted;
    union {
        struct fiemap map;
        char bytes[sizeof(struct fiemap) + EXTENTS_PER_CALL * sizeof(struct fiemap_extent)];
    } request;
};

/* What a file has from one offset up to `end`. */
struct piece {
    enum { ZEROS, BLOCKS, UNKNOWN } type;
    /* For BLOCKS: where the piece begins on the disk. */
    uint64_t address;
    uint64_t end;
};

static int require_xfs(int file)
{
    struct statfs pool;
    if (fstatfs(file, &pool) < 0)
        return -1;
    errno = EOPNOTSUPP;
    return pool.f_type == XFS_SUPER_MAGIC ? 0 : -1;
}

static int read_extents(struct cursor *cursor, uint64_t start)
{
    struct fiemap *map = &cursor->request.map;
    *map = (struct fiemap){.fm_start = start, .fm_length = FIEMAP_MAX_OFFSET - start, .fm_extent_count = EXTENTS_PER_CALL};
    if (ioctl(cursor->file, FS_IOC_FIEMAP, map) < 0)
        return -1;
    cursor->next = 0;
    cursor->is_exhausted = map->fm_mapped_extents == 0;
    return 0;
}

static uint64_t end_of(const struct fiemap_extent *extent) { return extent->fe_logical + extent->fe_length; }

/* `at` must never decrease. */
static int find_piece(struct cursor *cursor, uint64_t at, struct piece *piece)
{
    const struct fiemap *map = &cursor->request.map;
    while (cursor->next < map->fm_mapped_extents && end_of(&map->fm_extents[cursor->next]) <= at)
        cursor->next++;
    if (cursor->next == map->fm_mapped_extents && !cursor->is_exhausted && read_extents(cursor, at) < 0)
        return -1;
    const struct fiemap_extent *extent = &map->fm_extents[cursor->next];
    if (cursor->is_exhausted || extent->fe_logical > at) {
        *piece = (struct piece){.type = ZEROS, .end = cursor->is_exhausted ? UINT64_MAX : extent->fe_logical};
        return 0;
    }
    const uint32_t flags = extent->fe_flags & ~PLAIN_FLAGS;
    piece->type = flags == 0 ? BLOCKS : flags == FIEMAP_EXTENT_UNWRITTEN ? ZEROS : UNKNOWN;
    piece->address = extent->fe_physical + (at - extent->fe_logical);
    piece->end = end_of(extent);
    return 0;
}

/* A hole of the source becomes one of the draft. */
static int share_range(int source, int draft, uint64_t start, uint64_t end)
{
    const struct file_clone_range range = {.src_fd = source, .src_offset = start, .src_length = end - start, .dest_offset = start};
    /* The length 0 would mean all the rest. */
    return start == end ? 0 : ioctl(draft, FICLONERANGE, &range);
}

static uint64_t least(uint64_t one, uint64_t other) { return one < other ? one : other; }

int make_draft(int source, int draft, off_t size, int reports)
{
    struct cursor cursor = {.file = source};
    const struct fiemap *map = &cursor.request.map;
    if (require_xfs(source) < 0 || ftruncate(draft, size) < 0)
        return -1;
    for (uint64_t start = 0, end; start < (uint64_t)size; start = end) {
        if (read_extents(&cursor, start) < 0)
            return -1;
        end = cursor.is_exhausted ? (uint64_t)size : least(end_of(&map->fm_extents[map->fm_mapped_extents - 1]), size);
        if (share_range(source, draft, start, end) < 0)
            return -1;
        if (dprintf(reports, "progress 0 0\n") < 0) {
            errno = ECANCELED;
            return -1;
        }
    }
    return 0;
}

int complete_draft(int source, int draft, off_t size)
{
    struct cursor wanted = {.file = source}, present = {.file = draft};
    /* A write that is only in the cache has no block yet. */
    if (require_xfs(source) < 0 || fdatasync(source) < 0 || ftruncate(draft, size) < 0)
        return -1;
    /* All before `changed` is equal. From there up to `at`, the files differ. */
    uint64_t changed = 0;
    for (uint64_t at = 0, end; at < (uint64_t)size; at = end) {
        struct piece one, other;
        if (find_piece(&wanted, at, &one) < 0 || find_piece(&present, at, &other) < 0)
            return -1;
        end = least(least(one.end, other.end), size);
        if (one.type != other.type || one.type == UNKNOWN || (one.type == BLOCKS && one.address != other.address))
            continue;
        if (share_range(source, draft, changed, at) < 0)
            return -1;
        changed = end;
    }
    return share_range(source, draft, changed, size);
}
