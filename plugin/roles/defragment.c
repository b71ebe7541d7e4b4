/*
 * A part of openebs-mounter (see defragment.h). It runs in the keeper.
 *
 * It never writes to the backing file. It copies a range into a scratch file, and asks the kernel to deduplicate the two. The kernel
 * holds the writers, compares the bytes, and only if they are equal gives the range the blocks of the copy. So a write in between costs
 * only the copy, and a kill or a power failure at any point leaves the same content.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include "copy.h"
#include "defragment.h"
#include "windows.h"

enum { BLOCKS_PER_WINDOW = WINDOW_BYTES / BLOCK_BYTES };

/* A rewritten range can add an extent at each of its ends. */
enum { MIN_GAIN = 4 };

/* An extent with any other flag has no written blocks, or no reliable address. */
#define PLAIN_FLAGS (FIEMAP_EXTENT_LAST | FIEMAP_EXTENT_SHARED | FIEMAP_EXTENT_MERGED)

/* Data without a hole. */
struct range {
    off_t start, end;
    /* How many extents less it would have in one piece. */
    int gain;
};

/* The ranges of one window that are worth rewriting. */
struct window {
    struct range ranges[BLOCKS_PER_WINDOW];
    int count, gain;
};

/* A defragmentation in progress. */
struct work {
    const struct defragmentation *request;
    int scratch;
    char *buffer;
    long long removed_extents;
    off_t rewritten_bytes;
};

static int report_progress(const struct work *work)
{
    if (dprintf(work->request->reports, "progress %lld %lld\n", (long long)work->rewritten_bytes, (long long)work->request->most_bytes) >= 0)
        return 0;
    errno = ECANCELED;
    return -1;
}

static void add_range(struct window *window, const struct range *range)
{
    if (range->gain < MIN_GAIN)
        return;
    window->ranges[window->count++] = *range;
    window->gain += range->gain;
}

static int read_window(int file, off_t start, struct window *window)
{
    static union {
        struct fiemap map;
        char bytes[sizeof(struct fiemap) + BLOCKS_PER_WINDOW * sizeof(struct fiemap_extent)];
    } request;
    struct fiemap *map = &request.map;
    *map = (struct fiemap){.fm_start = start, .fm_length = WINDOW_BYTES, .fm_extent_count = BLOCKS_PER_WINDOW};
    if (ioctl(file, FS_IOC_FIEMAP, map) < 0)
        return -1;
    window->count = window->gain = 0;
    struct range range = {.start = start, .end = start};
    uint64_t next_address = 0;
    for (uint32_t at = 0; at < map->fm_mapped_extents; at++) {
        const struct fiemap_extent *extent = &map->fm_extents[at];
        const off_t from = extent->fe_logical, to = from + extent->fe_length;
        if (extent->fe_flags & ~PLAIN_FLAGS)
            continue;
        if (from > range.end) {
            add_range(window, &range);
            range = (struct range){.start = from};
        } else if (at > 0 && extent->fe_physical != next_address) {
            /* The kernel also reports one extent as two, where only a part of it is shared. */
            range.gain++;
        }
        range.end = to < start + WINDOW_BYTES ? to : start + WINDOW_BYTES;
        next_address = extent->fe_physical + extent->fe_length;
    }
    add_range(window, &range);
    return 0;
}

/* Reads the first window with data from `*next` on, and moves that behind it. Returns 0 at the end of the file. */
static int read_next_window(int file, off_t *next, struct window *window)
{
    const off_t data = lseek(file, *next, SEEK_DATA);
    if (data < 0)
        return errno == ENXIO ? 0 : -1;
    const off_t start = data - data % WINDOW_BYTES;
    *next = start + WINDOW_BYTES;
    return read_window(file, start, window) < 0 ? -1 : 1;
}

/* Returns the least gain of a window that must be rewritten. The worst ones come first, because snapshots keep what is rewritten. */
static int choose_least_gain(const struct defragmentation *request)
{
    long long gain_of_all_with[BLOCKS_PER_WINDOW] = {0}, sum = 0;
    struct window window;
    int found;
    for (off_t next = 0; (found = read_next_window(request->file, &next, &window)) > 0;)
        gain_of_all_with[window.gain] += window.gain;
    if (found < 0)
        return -1;
    int gain = BLOCKS_PER_WINDOW;
    while (gain > MIN_GAIN && sum < request->extents)
        sum += gain_of_all_with[--gain];
    return gain;
}

/* Returns 1 if the range has the blocks of the scratch file now, and 0 if its content has changed. */
static int deduplicate(const struct work *work, const struct range *range)
{
    union {
        struct file_dedupe_range source;
        char bytes[sizeof(struct file_dedupe_range) + sizeof(struct file_dedupe_range_info)];
    } request = {.source = {.src_length = range->end - range->start, .dest_count = 1}};
    struct file_dedupe_range_info *target = request.source.info;
    *target = (struct file_dedupe_range_info){.dest_fd = work->request->file, .dest_offset = range->start};
    if (ioctl(work->scratch, FIDEDUPERANGE, &request.source) < 0)
        return -1;
    errno = -target->status;
    return target->status < 0 ? -1 : target->status == FILE_DEDUPE_RANGE_SAME;
}

static int rewrite_range(struct work *work, const struct range *range)
{
    const struct defragmentation *request = work->request;
    const off_t length = range->end - range->start;
    struct file_measure copy;
    if (require_space(work->scratch, length, request->reserve_bytes) < 0 || fallocate(work->scratch, 0, 0, length) < 0)
        return -1;
    /* The free space of the pool can be as fragmented as the file. */
    if (measure_file(work->scratch, &copy) < 0)
        return -1;
    if (2 * copy.extents > (unsigned)range->gain)
        return 0;
    /* Both go through the page cache. Otherwise the writers would wait while the kernel reads one page after the other to compare them. */
    if (read_blocks(request->file, work->buffer, length, range->start) < 0 || write_all(work->scratch, work->buffer, length, 0) < 0)
        return -1;
    /* The comparison would not notice that the disk has refused the copy. */
    if (fdatasync(work->scratch) < 0)
        return -1;
    const int is_replaced = deduplicate(work, range);
    if (is_replaced <= 0)
        return is_replaced;
    work->removed_extents += range->gain;
    work->rewritten_bytes += length;
    return 0;
}

static int rewrite_window(struct work *work, const struct window *window)
{
    for (const struct range *range = window->ranges; range < window->ranges + window->count; range++) {
        const long long started_at_ms = now_ms();
        if (report_progress(work) < 0 || rewrite_range(work, range) < 0 || ftruncate(work->scratch, 0) < 0)
            return -1;
        posix_fadvise(work->request->file, range->start, range->end - range->start, POSIX_FADV_DONTNEED);
        /* Leaves the disk to the containers for half of the time. */
        const long long spent_ms = now_ms() - started_at_ms;
        usleep(1000 * (spent_ms < 999 ? spent_ms : 999));
    }
    return 0;
}

static int is_done(const struct work *work)
{
    return work->removed_extents >= work->request->extents || work->rewritten_bytes + WINDOW_BYTES > work->request->most_bytes;
}

static int rewrite_worst_windows(struct work *work)
{
    const struct defragmentation *request = work->request;
    const int least_gain = choose_least_gain(request);
    if (least_gain < 0)
        return -1;
    copy_nocow(request->file, work->scratch);
    /* No read-ahead beyond a range. */
    posix_fadvise(request->file, 0, 0, POSIX_FADV_RANDOM);
    struct window window;
    for (off_t next = 0; !is_done(work);) {
        const int found = read_next_window(request->file, &next, &window);
        if (found <= 0)
            return found;
        if (window.gain >= least_gain && rewrite_window(work, &window) < 0)
            return -1;
    }
    return 0;
}

int defragment_file(const struct defragmentation *request)
{
    signal(SIGPIPE, SIG_IGN);
    struct work work = {.request = request, .buffer = new_window()};
    work.scratch = openat(request->directory, ".", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    const int result = work.buffer && work.scratch >= 0 ? rewrite_worst_windows(&work) : -1;
    if (result < 0)
        dprintf(request->reports, "failed %d %s\n", errno, strerror(errno));
    else
        dprintf(request->reports, "taken copied\n");
    free(work.buffer);
    return result;
}
