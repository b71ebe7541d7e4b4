/*
 * Makes a file equal to one in another pool, by sending only the chunks that differ (chunks.h). Sender and receiver run in the keepers
 * of their hosts, and the plugins relay the bytes between them. Neither trusts what the other one sends.
 *
 * The receiver sends a key, and a summary of each window in which it has data. The sender answers with its own summary of each of these
 * windows, and of each other one in which it has data. The chunks whose digests differ follow each summary, unless they are zeros.
 * Both send their summaries in ascending order, and then one with the start END_OF_FILE.
 */
#include <sys/types.h>

/* What `send_chunks` is to do. */
struct sending {
    int file;
    off_t size;
    /* Takes the lock of a writer, and fails unless the file has exactly `size`. Otherwise the file may change meanwhile. */
    int is_final;
    /* From and to the receiver. */
    int input, output;
};

/* Sends a file, and closes it before the last summary. Returns -1 if it has failed. */
int send_chunks(const struct sending *request);

/* What `receive_chunks` is to do. */
struct receiving {
    /*
     * Has the file disk.img, or gets it. After a success it also has the file `digests`, with the key and the digests of all chunks.
     * Whoever changes disk.img must delete that file: then the next call reads disk.img again.
     */
    int directory;
    off_t size;
    /* Also allocates the holes. */
    int is_thick;
    /* It stops with ENOSPC before the pool has less free space than this. */
    off_t reserve_bytes;
    /* From the sender. */
    int input;
    /*
     * Gets these lines. If its other end closes, the work stops.
     *   tell HEX                bytes for the sender
     *   progress DONE           the bytes that were compared, without zeros; regularly
     *   received SENT           the file is on the disk, and all that was written has been read back. SENT bytes of it have travelled
     *   failed ERRNO TEXT       ECONNRESET: the input has ended early. EPROTO: it is invalid. EBADMSG: the disk has other data
     *   unreadable ERRNO TEXT   the sender has failed. EWOULDBLOCK: its file has a writer
     */
    int reports;
};

/* Returns -1 if it has reported a failure. What has arrived stays in the file, and does not travel again. */
int receive_chunks(const struct receiving *request);
