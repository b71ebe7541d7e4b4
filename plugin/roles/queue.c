/*
 * Preloaded into the qemu-storage-daemon of the Ceph client so that a volume can have more than one request in progress.
 *
 * QEMU 11.1 serves FUSE requests side by side, but does not tell the kernel so. The kernel then waits for each request before it sends
 * the next one, and splits large reads into pieces of 128 KiB. This adds the missing flags to QEMU's first answer, that to FUSE_INIT.
 * The kernel still keeps QEMU's limits for the size of a write (max_write) and of a read (the mount option max_read).
 */
#define _GNU_SOURCE
#include <linux/fuse.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include "preload.h"

enum { FUSE_MAJOR = 10, FUSE_MINOR = 229, REQUEST_BYTES = 1 << 20 };

struct init_answer {
    struct fuse_out_header header;
    struct fuse_init_out init;
};

static int is_fuse(int descriptor)
{
    struct stat found;
    return fstat(descriptor, &found) == 0 && S_ISCHR(found.st_mode) && found.st_rdev == makedev(FUSE_MAJOR, FUSE_MINOR);
}

ssize_t write(int descriptor, const void *data, size_t bytes)
{
    static ssize_t (*real)(int, const void *, size_t);
    static _Atomic int has_answered;
    if (!real) real = symbol(RTLD_NEXT, "write");
    struct init_answer answer;
    if (bytes != sizeof answer || has_answered || !is_fuse(descriptor)) return real(descriptor, data, bytes);
    has_answered = 1;
    memcpy(&answer, data, sizeof answer);
    if (answer.init.major != FUSE_KERNEL_VERSION) return real(descriptor, data, bytes);
    answer.init.flags |= FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_MAX_PAGES;
    answer.init.max_pages = REQUEST_BYTES / getpagesize();
    return real(descriptor, &answer, sizeof answer);
}
