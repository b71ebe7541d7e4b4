/* See chunks.h. A part of openebs-mounter. */
#define _GNU_SOURCE
#include <errno.h>
#include <string.h>
#include <unistd.h>
#include "chunks.h"

/*
 * The universal hash NH, as in VMAC. Whatever two different chunks contain, at most one random key in 2^63 gives them the same digest,
 * and no container knows the key. It needs one multiplication for 16 bytes, so it is faster than any disk.
 */
static struct digest digest_of(const struct key *key, const char *chunk)
{
    static const char zeros[CHUNK_BYTES];
    if (memcmp(chunk, zeros, CHUNK_BYTES) == 0)
        return (struct digest){0, 0};
    unsigned __int128 sum = 0;
    for (size_t at = 0; at < CHUNK_BYTES / sizeof(uint64_t); at += 2) {
        uint64_t pair[2];
        memcpy(pair, chunk + at * sizeof(uint64_t), sizeof pair);
        sum += (unsigned __int128)(pair[0] + key->words[at]) * (pair[1] + key->words[at + 1]);
    }
    return (struct digest){(uint64_t)sum | 1, (uint64_t)(sum >> 64)};
}

int take_run(chunk_set *chunks, struct run *run)
{
    if (*chunks == 0)
        return 0;
    const int first = __builtin_ctz(*chunks);
    int end = first;
    while (end < CHUNKS && (*chunks >> end & 1))
        *chunks &= ~((chunk_set)1 << end++);
    *run = (struct run){.at = (size_t)first * CHUNK_BYTES, .length = (size_t)(end - first) * CHUNK_BYTES};
    return 1;
}

chunk_set differing_chunks(const struct summary *one, const struct summary *other)
{
    chunk_set chunks = 0;
    for (int chunk = 0; chunk < CHUNKS; chunk++)
        if (memcmp(&one->digests[chunk], &other->digests[chunk], sizeof(struct digest)) != 0)
            chunks |= (chunk_set)1 << chunk;
    return chunks;
}

chunk_set chunks_with_data(const struct summary *summary)
{
    static const struct summary hole;
    return differing_chunks(summary, &hole);
}

int read_chunks(const struct reader *reader, off_t start, chunk_set chunks, char *window)
{
    for (struct run run; take_run(&chunks, &run);) {
        const off_t left = reader->size - start - (off_t)run.at;
        const size_t length = left <= 0 ? 0 : left < (off_t)run.length ? (size_t)left : run.length;
        if (read_blocks(reader->file, window + run.at, length, start + run.at) < 0)
            return -1;
        memset(window + run.at + length, 0, run.length - length);
    }
    return 0;
}

int summarize(const struct reader *reader, struct summary *summary, chunk_set chunks, char *window)
{
    if (read_chunks(reader, summary->start, chunks, window) < 0)
        return -1;
    for (int chunk = 0; chunk < CHUNKS; chunk++)
        if (chunks >> chunk & 1)
            summary->digests[chunk] = digest_of(reader->key, window + chunk * CHUNK_BYTES);
    return 0;
}

off_t next_data_window(const struct reader *reader, off_t start)
{
    if (start >= reader->size)
        return END_OF_FILE;
    const off_t found = lseek(reader->file, start, SEEK_DATA);
    if (found < 0)
        return errno == ENXIO ? END_OF_FILE : -1;
    return found >= reader->size ? END_OF_FILE : found - found % WINDOW_BYTES;
}

int read_summary(int input, struct summary *summary, off_t least_start, off_t size)
{
    if (read_exactly(input, summary, sizeof *summary) < 0)
        return -1;
    const int64_t start = summary->start;
    if (start == END_OF_FILE || (start >= least_start && start < size && start % WINDOW_BYTES == 0))
        return 0;
    errno = EPROTO;
    return -1;
}

int read_exactly(int input, void *buffer, size_t length)
{
    for (size_t at = 0; at < length;) {
        const ssize_t count = read(input, (char *)buffer + at, length - at);
        if (count == 0)
            errno = ECONNRESET;
        if (count <= 0)
            return -1;
        at += count;
    }
    return 0;
}

int write_exactly(int output, const void *data, size_t length)
{
    for (size_t at = 0; at < length;) {
        const ssize_t count = write(output, (const char *)data + at, length - at);
        if (count < 0)
            return -1;
        at += count;
    }
    return 0;
}
