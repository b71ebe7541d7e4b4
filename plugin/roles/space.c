/*
 * Preloaded into tgtd so that users of a volume see a full disk, not a broken one, when the volume's pool has no space left.
 *
 * A backing file is sparse, so a write may need blocks that the pool does not have. tgtd answers every failed write with MEDIUM
 * ERROR, which the writer sees as EIO. If the failed block is metadata, its file system becomes read-only. This library
 * replaces two functions of libc:
 *
 * 1. pwrite64: rejects a large write that needs new blocks while the pool has less than RESERVE_BYTES free. File systems write
 *    data in large writes, but metadata in single blocks. ext4 also writes its journal in large writes, which are recognized by
 *    their position. So the remaining space stays available for metadata, and the file system stays writable. This is not
 *    guaranteed, because small writes of data can use up the remaining space. The plugin treats a pool with so little space as
 *    full (pools.ts).
 * 2. write: changes the answer to a write that failed for lack of space from "unrecovered error" to "space allocation failed".
 *    QEMU, the loop device and the kernel pass that on as ENOSPC. tgtd sends an answer in two writes: the 48 bytes of a SCSI
 *    Response (RFC 7143, 11.4), then the length and the sense data (SPC-4, 4.5.3).
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "preload.h"

#define RESERVE_BYTES (64ull << 20)
#define BULK_BYTES 65536

enum { HEADER_BYTES = 48, RESPONSE = 0x21, CHECK_CONDITION = 2 };
enum { SENSE_AT = 2, KEY_AT = SENSE_AT + 2, CODE_AT = SENSE_AT + 12, QUALIFIER_AT = SENSE_AT + 13 };
enum { FIXED_FORMAT = 0x70, MEDIUM_ERROR = 0x3, DATA_PROTECT = 0x7 };

static ssize_t (*real_pwrite)(int, const void *, size_t, off64_t);
static ssize_t (*real_write)(int, const void *, size_t);
/* Number of writes that failed for lack of space and have no answer yet. */
static atomic_int refused;
/* The connection to which tgtd has sent only the first part of an answer. tgtd answers from one thread. */
static int responding = -1;

__attribute__((constructor)) static void find_real_functions(void)
{
    real_pwrite = (ssize_t(*)(int, const void *, size_t, off64_t))symbol(RTLD_NEXT, "pwrite64");
    real_write = (ssize_t(*)(int, const void *, size_t))symbol(RTLD_NEXT, "write");
}

static uint32_t le16(const uint8_t *at) { return at[0] | (uint32_t)at[1] << 8; }
static uint32_t le32(const uint8_t *at) { return le16(at) | le16(at + 2) << 16; }

/*
 * Returns 1 if the write begins in the journal of an ext4. The superblock contains a copy of the journal's extents
 * (s_jnl_blocks: an extent header and up to four extents, as in an inode). Ignores further extents.
 */
static int is_journal(int fd, off64_t offset)
{
    enum { SUPERBLOCK_AT = 1024, MAGIC_AT = 0x38, BLOCK_SIZE_AT = 0x18, BACKUP_TYPE_AT = 0xfd, BLOCKS_AT = 0x10c };
    enum { HEADER = 12, EXTENT = 12, MAX_EXTENTS = 4, EXT4_MAGIC = 0xef53, EXTENT_MAGIC = 0xf30a };
    /* The superblock has the size of a block as N in 2^N KiB. */
    enum { LARGEST_BLOCK_SIZE = 6 };
    uint8_t super[1024];
    if (pread64(fd, super, sizeof super, SUPERBLOCK_AT) != sizeof super)
        return 0;
    const uint8_t *blocks = super + BLOCKS_AT;
    if (le16(super + MAGIC_AT) != EXT4_MAGIC || super[BACKUP_TYPE_AT] != 1 || le16(blocks) != EXTENT_MAGIC)
        return 0;
    const uint32_t count = le16(blocks + 2);
    const uint32_t depth = le16(blocks + 6);
    const uint32_t block_size = le32(super + BLOCK_SIZE_AT);
    if (block_size > LARGEST_BLOCK_SIZE)
        return 0;
    const uint64_t block = (uint64_t)offset >> (10 + block_size);
    for (uint32_t i = 0; depth == 0 && i < count && i < MAX_EXTENTS; i++) {
        const uint8_t *extent = blocks + HEADER + i * EXTENT;
        const uint64_t first = le32(extent + 8) | (uint64_t)le16(extent + 6) << 32;
        if (block >= first && block < first + le16(extent + 4))
            return 1;
    }
    return 0;
}

static int needs_blocks(int fd, size_t length, off64_t offset)
{
    const off64_t hole = lseek64(fd, offset, SEEK_HOLE);
    return hole >= 0 && hole < offset + (off64_t)length;
}

static int is_short_of_space(int fd)
{
    struct statvfs pool;
    return fstatvfs(fd, &pool) == 0 && (uint64_t)pool.f_bavail * pool.f_frsize < RESERVE_BYTES;
}

ssize_t pwrite64(int fd, const void *data, size_t length, off64_t offset)
{
    if (length >= BULK_BYTES && is_short_of_space(fd) && needs_blocks(fd, length, offset) && !is_journal(fd, offset)) {
        atomic_fetch_add(&refused, 1);
        errno = ENOSPC;
        return -1;
    }
    ssize_t written = real_pwrite(fd, data, length, offset);
    /* The kernel writes as much as fits. Writing the rest again returns the reason for the failure. */
    if (written >= 0 && (size_t)written < length) {
        const ssize_t more = real_pwrite(fd, (const char *)data + written, length - written, offset + written);
        written = more < 0 ? -1 : written + more;
    }
    if (written < 0 && (errno == ENOSPC || errno == EDQUOT))
        atomic_fetch_add(&refused, 1);
    return written;
}

static void name_the_reason(uint8_t *answer, size_t length)
{
    if (length <= QUALIFIER_AT || (answer[SENSE_AT] & 0x7f) != FIXED_FORMAT || (answer[KEY_AT] & 0xf) != MEDIUM_ERROR)
        return;
    atomic_fetch_sub(&refused, 1);
    answer[KEY_AT] = (answer[KEY_AT] & 0xf0) | DATA_PROTECT;
    answer[CODE_AT] = 0x27;
    answer[QUALIFIER_AT] = 0x07;
}

ssize_t write(int fd, const void *data, size_t length)
{
    if (fd == responding && atomic_load(&refused) > 0)
        name_the_reason((uint8_t *)data, length);
    const ssize_t written = real_write(fd, data, length);
    if (written < 0)
        return written;
    const uint8_t *header = data;
    const int begins = written == HEADER_BYTES && (header[0] & 0x3f) == RESPONSE && header[3] == CHECK_CONDITION;
    if (begins)
        responding = fd;
    else if (fd == responding)
        responding = -1;
    return written;
}
