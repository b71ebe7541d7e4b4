/*
 * Saves a flush in each commit of a volume whose pool is on xfs. A part of openebs-mounter.
 *
 * Each write changes the time of the backing file, and the loop driver turns each flush into a full fsync. So the pool would write
 * its log only for that time. Writes to a file that was opened by handle leave the time alone. The plugin sets it every few seconds
 * instead (src/dataplane/pools/file/identity.ts).
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>
#include "file-time.h"

/* The headers of Linux lack these (fs/xfs/libxfs/xfs_fs.h). */
struct xfs_handle_request {
    uint32_t file;
    void *path;
    uint32_t flags;
    void *given;
    uint32_t given_bytes;
    void *found;
    uint32_t *found_bytes;
};
#define XFS_HANDLE_OF_FILE _IOWR('X', 106, struct xfs_handle_request)
#define XFS_OPEN_BY_HANDLE _IOWR('X', 107, struct xfs_handle_request)
enum { HANDLE_BYTES = 64 };

/* Sets only this time, so that the watcher sees a write through the file's name, and not a change of its attributes. */
static int set_modified(int file)
{
    const struct timespec times[] = {{.tv_nsec = UTIME_OMIT}, {.tv_nsec = UTIME_NOW}};
    return futimens(file, times);
}

static int open_by_handle(int file, const char *name)
{
    char handle[HANDLE_BYTES], copy[PATH_MAX];
    uint32_t bytes = 0;
    struct xfs_handle_request finding = {.file = file, .found = handle, .found_bytes = &bytes};
    if (ioctl(file, XFS_HANDLE_OF_FILE, &finding) < 0)
        return -1;
    snprintf(copy, sizeof copy, "%s", name);
    const int directory = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory < 0)
        return -1;
    struct xfs_handle_request opening = {.flags = O_RDWR, .given = handle, .given_bytes = bytes};
    const int opened = ioctl(directory, XFS_OPEN_BY_HANDLE, &opening);
    close(directory);
    return opened;
}

static int read_name(int file, char *name)
{
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, name, PATH_MAX - 1);
}

/* The kernel opens a handle under any name of its file. A write through disk.img would count as that of another program (watcher.c). */
static int has_same_name(int one, int other)
{
    char first[PATH_MAX] = "", second[PATH_MAX] = "";
    return read_name(one, first) > 0 && read_name(other, second) > 0 && strcmp(first, second) == 0;
}

int reopen_untimed(int file, const char *name)
{
    struct statfs pool;
    if (fstatfs(file, &pool) < 0 || pool.f_type != XFS_SUPER_MAGIC)
        return file;
    const int untimed = open_by_handle(file, name);
    if (untimed < 0)
        return file;
    const int is_usable = has_same_name(file, untimed) && set_modified(file) == 0;
    close(is_usable ? file : untimed);
    return is_usable ? untimed : file;
}

int renew_time(const char *name, const char *identity)
{
    struct stat found;
    char text[64];
    const int file = open(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (file < 0 || fstat(file, &found) < 0)
        return -1;
    snprintf(text, sizeof text, "%llu:%llu", (unsigned long long)found.st_dev, (unsigned long long)found.st_ino);
    return strcmp(text, identity) == 0 ? set_modified(file) : 0;
}
