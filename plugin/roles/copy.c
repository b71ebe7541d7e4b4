/*
 * Copies and deletes backing files, for snapshots. A part of openebs-mounter. All that writes runs in the keeper, because it may wait
 * for a disk for ever.
 *
 * A copy reads with direct I/O, as loop devices write: the page cache may have older content of the file. Direct reads have no
 * read-ahead, so several threads keep the disk busy. The copy writes into the page cache, so that its source is free again early.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>
#include "copy.h"
#include "draft.h"
#include "windows.h"

enum { THREADS = 4 };

/* The page cache allocates and clears as much at once as a write has. That is slow for a whole window. */
enum { WRITE_BYTES = 128 * 1024 };

/* The headers of Linux lack these (struct xfs_fsop_geom_v1 in fs/xfs/libxfs/xfs_fs.h). */
struct xfs_features {
    uint64_t before[11];
    uint32_t version, flags;
    uint64_t after[2];
};
#define XFS_FEATURES _IOR('X', 100, struct xfs_features)
enum { XFS_HAS_REFLINK = 1 << 20 };

/* Other file systems know FICLONE too, but some of them copy in it, or have lost data with it. */
int can_share_blocks(int file)
{
    struct statfs pool;
    struct xfs_features xfs;
    if (fstatfs(file, &pool) < 0)
        return 0;
    if (pool.f_type == XFS_SUPER_MAGIC)
        return ioctl(file, XFS_FEATURES, &xfs) == 0 && (xfs.flags & XFS_HAS_REFLINK) != 0;
    return pool.f_type == BTRFS_SUPER_MAGIC;
}

/* Unlike st_blocks, this leaves out the blocks that are only reserved. */
static off_t count_data_bytes(int file)
{
    off_t bytes = 0;
    for (off_t end = 0;;) {
        const off_t start = lseek(file, end, SEEK_DATA);
        end = start < 0 ? -1 : lseek(file, start, SEEK_HOLE);
        if (end < 0)
            return errno == ENXIO ? bytes : -1;
        bytes += end - start;
    }
}

static unsigned long long count_extents(int file)
{
    struct fsxattr attributes;
    struct fiemap map = {.fm_length = FIEMAP_MAX_OFFSET};
    /* Only xfs knows the number without a walk through all extents. */
    if (ioctl(file, FS_IOC_FSGETXATTR, &attributes) == 0 && attributes.fsx_nextents > 0)
        return attributes.fsx_nextents;
    return ioctl(file, FS_IOC_FIEMAP, &map) == 0 ? map.fm_mapped_extents : 0;
}

int measure_file(int file, struct file_measure *found)
{
    found->extents = count_extents(file);
    found->data_bytes = count_data_bytes(file);
    return found->data_bytes < 0 ? -1 : 0;
}

/* A copy in progress. */
struct copy {
    const struct duplication *request;
    int file;
    off_t size, total_bytes;
    /* The new file has all of its blocks already. */
    int is_allocated;
    /* The kernel lets one thread at a time write to a file, and the others would spin meanwhile. Here they sleep. */
    pthread_mutex_t write_lock;
    /* Guarded by `write_lock`: what was written since `limit_cache` last acted. */
    off_t cached_bytes;
    /* Guards the fields below. */
    pthread_mutex_t lock;
    off_t next, done_bytes;
    long long reported_at_ms;
    /* The errno of the first failure. */
    int failure;
};

static int report_progress(int reports, off_t done_bytes, off_t total_bytes)
{
    const off_t shown_bytes = done_bytes < total_bytes ? done_bytes : total_bytes;
    return dprintf(reports, "progress %lld %lld\n", (long long)shown_bytes, (long long)total_bytes) < 0 ? -1 : 0;
}

/* Returns the start of the next window with data, or -1 if the copy is over. `written`: the result of this thread's last window. */
static off_t next_window(struct copy *copy, ssize_t written)
{
    const int reason = errno;
    pthread_mutex_lock(&copy->lock);
    if (written >= 0)
        copy->done_bytes += written;
    else if (!copy->failure)
        copy->failure = reason;
    if (!copy->failure && now_ms() - copy->reported_at_ms >= REPORT_MS) {
        copy->reported_at_ms = now_ms();
        if (report_progress(copy->request->reports, copy->done_bytes, copy->total_bytes) < 0)
            copy->failure = ECANCELED;
    }
    off_t start = -1;
    if (!copy->failure && copy->next < copy->size) {
        start = lseek(copy->request->source, copy->next, SEEK_DATA);
        if (start < 0 && errno != ENXIO)
            copy->failure = errno;
        start = start < 0 || start >= copy->size ? -1 : start - start % BLOCK_BYTES;
        copy->next = start < 0 ? copy->size : start + WINDOW_BYTES;
    }
    pthread_mutex_unlock(&copy->lock);
    return start;
}

/*
 * Keeps a large copy from pushing the files of other programs out of the page cache: drops what is on the disk, and starts to write the
 * rest. It does so after each tenth of the memory, where the kernel would start to write by default.
 */
static void limit_cache(struct copy *copy, size_t written)
{
    copy->cached_bytes += written;
    if (copy->cached_bytes < (off_t)sysconf(_SC_PHYS_PAGES) / 10 * sysconf(_SC_PAGESIZE))
        return;
    copy->cached_bytes = 0;
    posix_fadvise(copy->file, 0, 0, POSIX_FADV_DONTNEED);
}

/* Returns where the blocks from `at` on stop being all zeros, or stop being anything else. */
static size_t end_of_run(const char *window, size_t at, size_t length, int is_zero)
{
    static const char zeros[BLOCK_BYTES];
    while (at < length) {
        const size_t bytes = length - at < BLOCK_BYTES ? length - at : BLOCK_BYTES;
        if ((memcmp(window + at, zeros, bytes) == 0) != is_zero)
            break;
        at += bytes;
    }
    return at;
}

/* Returns the number of bytes that it has written. Blocks of zeros stay holes. The caller has `write_lock`. */
static ssize_t write_window(struct copy *copy, const char *window, size_t length, off_t start)
{
    if (!copy->is_allocated && require_space(copy->file, length, copy->request->reserve_bytes) < 0)
        return -1;
    ssize_t written = 0;
    for (size_t end = 0; end < length;) {
        const size_t at = end_of_run(window, end, length, 1);
        end = end_of_run(window, at, length - at < WRITE_BYTES ? length : at + WRITE_BYTES, 0);
        if (write_all(copy->file, window + at, end - at, start + at) < 0)
            return -1;
        written += end - at;
    }
    limit_cache(copy, written);
    return written;
}

/* Returns the number of bytes that it has written. */
static ssize_t copy_window(struct copy *copy, char *window, off_t start)
{
    const size_t length = copy->size - start < WINDOW_BYTES ? (size_t)(copy->size - start) : WINDOW_BYTES;
    if (read_blocks(copy->request->source, window, length, start) < 0)
        return -1;
    pthread_mutex_lock(&copy->write_lock);
    const ssize_t written = write_window(copy, window, length, start);
    const int reason = errno;
    pthread_mutex_unlock(&copy->write_lock);
    errno = reason;
    return written;
}

static void *copy_windows(void *shared)
{
    struct copy *copy = shared;
    char *window = new_window();
    for (off_t start = next_window(copy, window ? 0 : -1); start >= 0;)
        start = next_window(copy, copy_window(copy, window, start));
    free(window);
    return NULL;
}

static int copy_data(struct copy *copy)
{
    pthread_t threads[THREADS - 1];
    int started = 0;
    bypass_cache(copy->request->source);
    copy->total_bytes = count_data_bytes(copy->request->source);
    if (copy->total_bytes < 0)
        return -1;
    while (started < THREADS - 1 && pthread_create(&threads[started], NULL, copy_windows, copy) == 0)
        started++;
    copy_windows(copy);
    while (started > 0)
        pthread_join(threads[--started], NULL);
    errno = copy->failure;
    return copy->failure ? -1 : 0;
}

/* Only an empty file can get or lose the attribute. It excludes compression. */
void copy_nocow(int source, int file)
{
    int wanted = 0, flags = 0;
    if (ioctl(source, FS_IOC_GETFLAGS, &wanted) < 0 || ioctl(file, FS_IOC_GETFLAGS, &flags) < 0 || !((wanted ^ flags) & FS_NOCOW_FL))
        return;
    flags &= ~(FS_COMPR_FL | FS_NOCOMP_FL);
    ioctl(file, FS_IOC_SETFLAGS, &flags);
    flags ^= FS_NOCOW_FL;
    ioctl(file, FS_IOC_SETFLAGS, &flags);
}

/* Returns 1 if the files share their blocks now, and 0 if they cannot. */
static int share_blocks(const struct copy *copy)
{
    if (strcmp(copy->request->mode, "share") != 0 || !can_share_blocks(copy->file))
        return 0;
    if (ioctl(copy->file, FICLONE, copy->request->source) == 0)
        return 1;
    return errno == EINVAL || errno == EOPNOTSUPP || errno == EXDEV ? 0 : -1;
}

/* Gives the new file its size and its content. Returns 1 if it shares its blocks. */
static int fill(struct copy *copy)
{
    const struct duplication *request = copy->request;
    struct stat source;
    if (fstat(request->source, &source) < 0)
        return -1;
    copy->size = source.st_size;
    if (strcmp(request->mode, "draft") == 0)
        return make_draft(request->source, copy->file, copy->size, request->reports) < 0 ? -1 : 1;
    if (strcmp(request->mode, "complete") == 0)
        return complete_draft(request->source, copy->file, copy->size) < 0 ? -1 : 1;
    const off_t size = source.st_size > request->least_bytes ? source.st_size : request->least_bytes;
    copy_nocow(request->source, copy->file);
    const int is_shared = share_blocks(copy);
    if (is_shared < 0 || ftruncate(copy->file, size) < 0)
        return -1;
    if (is_shared)
        return 1;
    copy->is_allocated = strcmp(request->mode, "thick") == 0;
    if (copy->is_allocated && (require_space(copy->file, size, request->reserve_bytes) < 0 || fallocate(copy->file, 0, 0, size) < 0))
        return -1;
    return copy_data(copy);
}

/* The process that has written the file syncs it: the kernel may forget a failed write when the file is closed. */
static int fill_and_sync(struct copy *copy)
{
    const int reports = copy->request->reports;
    const int is_shared = fill(copy);
    if (is_shared < 0 || report_progress(reports, copy->total_bytes, copy->total_bytes) < 0)
        return -1;
    if (dprintf(reports, "taken %s\n", is_shared ? "shared" : "copied") < 0 || fsync(copy->file) < 0)
        return -1;
    posix_fadvise(copy->file, 0, 0, POSIX_FADV_DONTNEED);
    return dprintf(reports, "synced\n") < 0 ? -1 : 0;
}

int duplicate_file(const struct duplication *request)
{
    struct copy copy = {.request = request, .write_lock = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER};
    signal(SIGPIPE, SIG_IGN);
    const int creation = strcmp(request->mode, "complete") == 0 ? O_NOFOLLOW : O_CREAT | O_EXCL;
    copy.file = openat(request->directory, "disk.img", O_WRONLY | creation | O_CLOEXEC, 0600);
    if (copy.file >= 0 && fill_and_sync(&copy) == 0)
        return 0;
    const int reason = errno;
    /* The pool gets its space back even if the plugin is gone. */
    if (copy.file >= 0 && ftruncate(copy.file, 0) < 0)
        perror("cannot empty an unfinished copy");
    dprintf(request->reports, "failed %d %s\n", reason, strerror(reason));
    return -1;
}

void erase_directory(int directory, int depth)
{
    DIR *entries = fdopendir(directory);
    if (!entries)
        return;
    for (const struct dirent *entry; (entry = readdir(entries));) {
        const char *name = entry->d_name;
        if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || unlinkat(directory, name, 0) == 0 || depth == 0)
            continue;
        erase_directory(openat(directory, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), depth - 1);
        unlinkat(directory, name, AT_REMOVEDIR);
    }
    closedir(entries);
}
