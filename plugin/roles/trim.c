/*
 * Preloaded into qemu-storage-daemon so that a discard frees blocks of the volume's backing file.
 *
 * A discard of the loop device reaches QEMU's FUSE export as fallocate(PUNCH_HOLE). QEMU supports that only if the driver of
 * the disk guarantees a fast path (BDRV_REQ_NO_FALLBACK). Its iSCSI driver never does, although the target supports UNMAP (QEMU
 * 10.0, block/export/fuse.c and block/iscsi.c). So fstrim would fail with "not supported". This library replaces:
 *
 * 1. fuse_session_process_buf: changes a PUNCH_HOLE request to ZERO_RANGE, for which QEMU needs no fast path. The layout of the
 *    request is the kernel's FUSE ABI (linux/fuse.h), not an internal one of libfuse.
 * 2. iscsi_writesame10_task, iscsi_writesame16_task: sets UNMAP. QEMU uses WRITE SAME only to write zeros, and the target
 *    returns zeros for unmapped blocks (LBPRZ), so the data is the same.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/falloc.h>
#include <linux/fuse.h>
#include <stddef.h>
#include <stdint.h>
#include "preload.h"

struct fuse_session;
struct iscsi_context;

/* struct fuse_buf of libfuse 3 (fuse_common.h). */
struct fuse_buf {
    size_t size;
    int flags;
    void *mem;
    int fd;
    off_t pos;
};

typedef void (*process_buf)(struct fuse_session *, const struct fuse_buf *);
typedef void *(*writesame10)(struct iscsi_context *, int, uint32_t, unsigned char *, uint32_t, uint16_t, int, int,
                             int, int, void *, void *);
typedef void *(*writesame16)(struct iscsi_context *, int, uint64_t, unsigned char *, uint32_t, uint32_t, int, int,
                             int, int, void *, void *);

static process_buf real_process_buf;
static writesame10 real_writesame10;
static writesame16 real_writesame16;

__attribute__((constructor)) static void find_real_functions(void)
{
    real_process_buf = (process_buf)symbol(RTLD_NEXT, "fuse_session_process_buf");
    real_writesame10 = (writesame10)libiscsi_symbol("iscsi_writesame10_task");
    real_writesame16 = (writesame16)libiscsi_symbol("iscsi_writesame16_task");
}

void fuse_session_process_buf(struct fuse_session *session, const struct fuse_buf *buffer)
{
    const size_t whole = sizeof(struct fuse_in_header) + sizeof(struct fuse_fallocate_in);
    if (buffer->flags == 0 && buffer->size >= whole) {
        struct fuse_in_header *header = buffer->mem;
        if (header->opcode == FUSE_FALLOCATE) {
            struct fuse_fallocate_in *request = (struct fuse_fallocate_in *)(header + 1);
            if (request->mode & FALLOC_FL_PUNCH_HOLE)
                request->mode = FALLOC_FL_ZERO_RANGE | FALLOC_FL_KEEP_SIZE;
        }
    }
    real_process_buf(session, buffer);
}

void *iscsi_writesame10_task(struct iscsi_context *iscsi, int lun, uint32_t lba, unsigned char *data,
                             uint32_t length, uint16_t blocks, int anchor, int unmap, int protect, int group,
                             void *done, void *opaque)
{
    (void)unmap;
    return real_writesame10(iscsi, lun, lba, data, length, blocks, anchor, 1, protect, group, done, opaque);
}

void *iscsi_writesame16_task(struct iscsi_context *iscsi, int lun, uint64_t lba, unsigned char *data,
                             uint32_t length, uint32_t blocks, int anchor, int unmap, int protect, int group,
                             void *done, void *opaque)
{
    (void)unmap;
    return real_writesame16(iscsi, lun, lba, data, length, blocks, anchor, 1, protect, group, done, opaque);
}
