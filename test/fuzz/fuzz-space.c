/* Fuzzes space.c, which reads the superblock of a volume. An initiator can write anything there. The pool is always full here. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "fuzz.h"

enum { SUPERBLOCK_AT = 1024, BLOCK_SIZE_AT = 0x18, MAGIC_AT = 0x38, BACKUP_TYPE_AT = 0xfd, EXTENTS_AT = 0x10c, EXTENTS_BYTES = 60 };
enum { BLOCK_BYTES = 4096, BULK_BYTES = 65536, JOURNAL_BLOCK = 0x1000, JOURNAL_BLOCKS = 0x1000, VOLUME_BLOCKS = 0x4000 };

static int volume;

static ssize_t fake_pwrite(int, const void *, size_t length, off64_t) { return (ssize_t)length; }

void *__real_dlsym(void *library, const char *name);

void *__wrap_dlsym(void *library, const char *name)
{
    return strcmp(name, "pwrite64") == 0 ? (void *)fake_pwrite : __real_dlsym(library, name);
}

int __wrap_fstatvfs(int, struct statvfs *pool)
{
    *pool = (struct statvfs){.f_frsize = BLOCK_BYTES};
    return 0;
}

/* Writes the superblock of an ext4 whose journal has one extent. */
static void write_superblock(int is_damaged)
{
    static const uint8_t extents[] = {0x0a, 0xf3, 1, [16] = 0, JOURNAL_BLOCKS >> 8, [20] = 0, JOURNAL_BLOCK >> 8};
    uint8_t super[1024] = {[BLOCK_SIZE_AT] = 2, [MAGIC_AT] = 0x53, 0xef, [BACKUP_TYPE_AT] = 1};
    memcpy(super + EXTENTS_AT, extents, sizeof extents);
    if (is_damaged && one_in(2))
        damage(super + BLOCK_SIZE_AT, 4);
    if (is_damaged)
        damage(super + EXTENTS_AT, EXTENTS_BYTES);
    require(lseek(volume, SUPERBLOCK_AT, SEEK_SET) > 0 && write(volume, super, sizeof super) > 0, "the fuzzer can write the volume");
}

void set_up(void)
{
    volume = memfd_create("volume", 0);
    require(ftruncate(volume, (off_t)VOLUME_BLOCKS * BLOCK_BYTES) == 0, "the fuzzer can create the volume");
}

void run_case(void)
{
    static const uint8_t data[BULK_BYTES];
    /* The blocks of the first 2 MiB may exist, because the superblock can be in a huge page. */
    const size_t block = 512 + below(VOLUME_BLOCKS - 512);
    const int is_damaged = !one_in(4);
    const int is_journal = block >= JOURNAL_BLOCK && block < JOURNAL_BLOCK + JOURNAL_BLOCKS;
    write_superblock(is_damaged);
    require(pwrite64(volume, data, BLOCK_BYTES, (off64_t)block * BLOCK_BYTES) > 0, "a small write is accepted");
    const int is_accepted = pwrite64(volume, data, BULK_BYTES, (off64_t)block * BLOCK_BYTES) > 0;
    require(is_damaged || is_accepted == is_journal, "a large write is accepted only in the journal");
    reached(is_accepted ? "accepted" : "refused");
}
