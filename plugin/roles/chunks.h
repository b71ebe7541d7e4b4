/* What the sender and the receiver of a transfer share (transfer.h). A function that fails returns -1 and sets errno. */
#include <stdint.h>
#include "windows.h"

enum { CHUNK_BYTES = 64 * 1024, CHUNKS = WINDOW_BYTES / CHUNK_BYTES };
#define END_OF_FILE INT64_MAX

/* Numbers travel as they are in memory. */
_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "all hosts must have the same byte order");

/* Random, and as long as a chunk. */
struct key {
    uint64_t words[CHUNK_BYTES / sizeof(uint64_t)];
};

/* All zeros for a chunk of zeros, and only then. */
struct digest {
    uint64_t low, high;
};

/* Describes one window of a file. What lies behind the end of the file counts as zeros. */
struct summary {
    int64_t start;
    /* In the last summary of the sender: the errno with which it has failed. Otherwise 0. */
    int64_t failure;
    struct digest digests[CHUNKS];
};

/* Some chunks of a window, with a bit for each. */
typedef uint32_t chunk_set;
#define ALL_CHUNKS UINT32_MAX
_Static_assert(CHUNKS == 32, "a chunk_set has a bit for each chunk");

/* Adjacent chunks, in bytes from the start of their window. */
struct run {
    size_t at, length;
};

/* Takes the first run out of a set. Returns 0 if the set is empty. */
int take_run(chunk_set *chunks, struct run *run);

/* Returns the chunks that are not all zeros. */
chunk_set chunks_with_data(const struct summary *summary);

chunk_set differing_chunks(const struct summary *one, const struct summary *other);

/* A file that is read past the page cache. */
struct reader {
    int file;
    off_t size;
    const struct key *key;
};

/* Reads some chunks of the window at `start` into their places in `window`. */
int read_chunks(const struct reader *reader, off_t start, chunk_set chunks, char *window);

/* Reads some chunks of the window of a summary, and replaces their digests. */
int summarize(const struct reader *reader, struct summary *summary, chunk_set chunks, char *window);

/* Returns the start of the first window at or behind `start` that is no hole, or END_OF_FILE. */
off_t next_data_window(const struct reader *reader, off_t start);

/* Reads a summary of the other side, which must be for a window at or behind `least_start`. Fails with EPROTO otherwise. */
int read_summary(int input, struct summary *summary, off_t least_start, off_t size);

/* Fails with ECONNRESET if the input ends before. */
int read_exactly(int input, void *buffer, size_t length);

int write_exactly(int output, const void *data, size_t length);
