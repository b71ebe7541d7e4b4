/* See windows.h. A part of openebs-mounter. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>
#include "windows.h"

long long now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

char *new_window(void)
{
    char *window = aligned_alloc(WINDOW_BYTES, WINDOW_BYTES);
    /* The disk fills a huge page with one request. Scattered small pages need several, each with hundreds of pieces. */
    if (window)
        madvise(window, WINDOW_BYTES, MADV_HUGEPAGE);
    return window;
}

/* Some file systems refuse direct I/O, and disks with large sectors refuse these windows. Loop devices use the page cache there too. */
void bypass_cache(int file)
{
    static _Alignas(BLOCK_BYTES) char block[BLOCK_BYTES];
    if (fcntl(file, F_SETFL, O_DIRECT) == 0 && (pread(file, block, BLOCK_BYTES, BLOCK_BYTES) >= 0 || errno != EINVAL))
        return;
    fcntl(file, F_SETFL, 0);
    posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED);
}

/* A direct read needs a whole number of blocks, also at the end of the file. */
int read_blocks(int file, char *buffer, size_t length, off_t start)
{
    const size_t whole = (length + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
    for (size_t at = 0; at < length;) {
        const ssize_t count = pread(file, buffer + at, whole - at, start + at);
        if (count == 0)
            errno = ENODATA;
        if (count <= 0)
            return -1;
        at += count;
    }
    return 0;
}

int write_all(int file, const void *data, size_t length, off_t start)
{
    for (size_t at = 0; at < length;) {
        const ssize_t count = pwrite(file, (const char *)data + at, length - at, start + at);
        if (count < 0)
            return -1;
        at += count;
    }
    return 0;
}

int require_space(int file, off_t bytes, off_t reserve_bytes)
{
    struct statvfs pool;
    if (fstatvfs(file, &pool) < 0)
        return -1;
    if ((off_t)(pool.f_bavail * pool.f_frsize) - bytes >= reserve_bytes)
        return 0;
    errno = ENOSPC;
    return -1;
}
