/*
 * The receiver of a transfer (transfer.h). A part of openebs-mounter.
 *
 * It writes into the page cache. A second thread follows it: that one syncs, reads the changed chunks back from the disk, and compares
 * them with the digests of the sender. So one check covers the memory of both hosts, the network and the disk.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>
#include "chunks.h"
#include "transfer.h"

/* The sender has at most this many summaries that it has not answered. They fit into any buffer, so to send one never waits for it. */
enum { MAX_AHEAD = 64 };
/* The second thread waits for this much, because each sync has a cost of its own. */
enum { MIN_CHECKED_BYTES = 32 * 1024 * 1024 };
enum { TOLD_BYTES = 1024, DIGESTS_BYTES = CHUNKS * sizeof(struct digest), LARGEST_ERRNO = 4095 };

/* The digests have the second name while they may differ from the file, so that nobody trusts them after a crash. */
static const char DIGESTS[] = "digests", OPEN_DIGESTS[] = "digests.open";

/* A transfer in progress. */
struct receiver {
    const struct receiving *request;
    int file, digests;
    struct key key;
    struct reader reader;
    /* What has arrived for a window, what the file had there, and what the second thread has read back. */
    char *arrived, *former, *checked;
    /* The starts of the summaries that the sender has got. It has answered those before `answered`. */
    off_t told_starts[MAX_AHEAD];
    long told, answered;
    /* Where to look for the next summary. */
    off_t next_told;
    off_t done_bytes, sent_bytes;
    long long reported_at_ms;
    /* The errno of the sender. */
    int sender_failure;
    /* For each window, the chunks that were written. The second thread reads those before `written_end`. */
    chunk_set *changed;
    /* Guards the fields below. */
    pthread_mutex_t lock;
    pthread_cond_t has_work;
    off_t written_end, unchecked_bytes;
    int is_written;
    /* The errno of the first failure of either thread. */
    int failure;
};

static int report_progress(struct receiver *receiver)
{
    if (now_ms() - receiver->reported_at_ms < REPORT_MS)
        return 0;
    receiver->reported_at_ms = now_ms();
    return dprintf(receiver->request->reports, "progress %lld\n", (long long)receiver->done_bytes) < 0 ? -1 : 0;
}

static int tell(const struct receiver *receiver, const void *data, size_t length)
{
    const unsigned char *bytes = data;
    for (size_t at = 0; at < length;) {
        char line[sizeof "tell " + 2 * TOLD_BYTES];
        char *end = stpcpy(line, "tell ");
        for (size_t count = 0; count < TOLD_BYTES && at < length; count++, at++) {
            *end++ = "0123456789abcdef"[bytes[at] >> 4];
            *end++ = "0123456789abcdef"[bytes[at] & 15];
        }
        *end++ = '\n';
        if (write_exactly(receiver->request->reports, line, end - line) < 0)
            return -1;
    }
    return 0;
}

/* The file with the digests has the key, and then the digests of each window. Like the data, it has holes. */
static off_t place_of_digests(off_t start) { return (off_t)sizeof(struct key) + start / WINDOW_BYTES * DIGESTS_BYTES; }

static int load_summary(const struct receiver *receiver, off_t start, struct summary *summary)
{
    *summary = (struct summary){.start = start};
    return pread(receiver->digests, summary->digests, DIGESTS_BYTES, place_of_digests(start)) < 0 ? -1 : 0;
}

static int save_summary(const struct receiver *receiver, const struct summary *summary)
{
    return write_all(receiver->digests, summary->digests, DIGESTS_BYTES, place_of_digests(summary->start));
}

/* Reads the whole file from its disk. The key is new, so a repeated transfer would also find a chunk that the former key has missed. */
static int make_digests(struct receiver *receiver)
{
    if (getrandom(&receiver->key, sizeof receiver->key, 0) != sizeof receiver->key || ftruncate(receiver->digests, 0) < 0)
        return -1;
    if (write_all(receiver->digests, &receiver->key, sizeof receiver->key, 0) < 0 || fsync(receiver->file) < 0)
        return -1;
    posix_fadvise(receiver->file, 0, 0, POSIX_FADV_DONTNEED);
    for (off_t start = 0;; start += WINDOW_BYTES) {
        start = next_data_window(&receiver->reader, start);
        if (start < 0 || start == END_OF_FILE)
            return start < 0 ? -1 : 0;
        struct summary summary = {.start = start};
        if (summarize(&receiver->reader, &summary, ALL_CHUNKS, receiver->former) < 0)
            return -1;
        if (save_summary(receiver, &summary) < 0 || report_progress(receiver) < 0)
            return -1;
    }
}

static int open_in(const struct receiving *request, const char *name, int flags)
{
    return openat(request->directory, name, flags | O_NOFOLLOW | O_CLOEXEC, 0600);
}

/* Gives the file its size, and its blocks if it is thick. */
static int size_file(const struct receiver *receiver, const struct stat *found)
{
    const struct receiving *request = receiver->request;
    const off_t missing_bytes = request->size - found->st_blocks * 512;
    if (found->st_size != request->size && ftruncate(receiver->file, request->size) < 0)
        return -1;
    if (!request->is_thick)
        return 0;
    if (missing_bytes > 0 && require_space(receiver->file, missing_bytes, request->reserve_bytes) < 0)
        return -1;
    return missing_bytes > 0 ? fallocate(receiver->file, 0, 0, request->size) : 0;
}

static int open_files(struct receiver *receiver)
{
    const struct receiving *request = receiver->request;
    struct stat found;
    receiver->file = open_in(request, "disk.img", O_WRONLY | O_CREAT);
    /* The receiver of a plugin that has crashed may still write. If this is such a receiver itself, its report fails. */
    if (receiver->file < 0 || flock(receiver->file, LOCK_EX) < 0 || dprintf(request->reports, "progress 0\n") < 0)
        return -1;
    const int has_digests = renameat(request->directory, DIGESTS, request->directory, OPEN_DIGESTS) == 0;
    if ((!has_digests && errno != ENOENT) || fsync(request->directory) < 0)
        return -1;
    if (fstat(receiver->file, &found) < 0 || size_file(receiver, &found) < 0)
        return -1;
    receiver->reader.file = open_in(request, "disk.img", O_RDONLY);
    if (receiver->reader.file < 0 || (receiver->digests = open_in(request, OPEN_DIGESTS, O_RDWR | O_CREAT)) < 0)
        return -1;
    bypass_cache(receiver->reader.file);
    /* Zeros at the end of a file change no digest. */
    const int are_valid = has_digests && found.st_size > 0 && found.st_size <= request->size;
    if (are_valid && pread(receiver->digests, &receiver->key, sizeof receiver->key, 0) == sizeof receiver->key)
        return 0;
    return make_digests(receiver);
}

/* Finds the next window in which the file has data. */
static int find_untold(const struct receiver *receiver, struct summary *summary)
{
    for (off_t start = receiver->next_told; start < receiver->request->size; start += WINDOW_BYTES) {
        const off_t place = lseek(receiver->digests, place_of_digests(start), SEEK_DATA);
        if (place < 0 && errno == ENXIO)
            break;
        start = (place - place_of_digests(0)) / DIGESTS_BYTES * WINDOW_BYTES;
        if (place < 0 || load_summary(receiver, start, summary) < 0)
            return -1;
        if (chunks_with_data(summary))
            return 0;
    }
    *summary = (struct summary){.start = END_OF_FILE};
    return 0;
}

static int tell_ahead(struct receiver *receiver)
{
    while (receiver->next_told != END_OF_FILE && receiver->told - receiver->answered < MAX_AHEAD) {
        struct summary summary;
        if (find_untold(receiver, &summary) < 0 || tell(receiver, &summary, sizeof summary) < 0)
            return -1;
        receiver->told_starts[receiver->told++ % MAX_AHEAD] = summary.start;
        receiver->next_told = summary.start == END_OF_FILE ? END_OF_FILE : summary.start + WINDOW_BYTES;
    }
    return 0;
}

/* Reads the next summary of the sender. It must not skip a window in which this file has data. */
static int read_answer(struct receiver *receiver, struct summary *theirs, off_t least_start)
{
    const struct receiving *request = receiver->request;
    if (tell_ahead(receiver) < 0 || read_summary(request->input, theirs, least_start, request->size) < 0)
        return -1;
    const off_t awaited = receiver->told_starts[receiver->answered % MAX_AHEAD];
    if (theirs->start == END_OF_FILE && theirs->failure > 0 && theirs->failure <= LARGEST_ERRNO)
        receiver->sender_failure = (int)theirs->failure;
    if (theirs->start == awaited)
        receiver->answered++;
    errno = EPROTO;
    return theirs->start > awaited || theirs->failure != 0 ? -1 : 0;
}

enum change { KEEP, WRITE, PUNCH };

/* Blocks that stay the same stay shared with the previous snapshot. */
static enum change change_of_block(const struct receiver *receiver, size_t at, chunk_set had_data)
{
    static const char zeros[BLOCK_BYTES];
    const char *block = receiver->arrived + at;
    const int was_zero = !(had_data >> (at / CHUNK_BYTES) & 1);
    if (memcmp(block, was_zero ? zeros : receiver->former + at, BLOCK_BYTES) == 0)
        return KEEP;
    return !receiver->request->is_thick && memcmp(block, zeros, BLOCK_BYTES) == 0 ? PUNCH : WRITE;
}

static int apply_change(const struct receiver *receiver, enum change change, off_t start, struct run run)
{
    const off_t place = start + (off_t)run.at, left = receiver->request->size - place;
    if (change == KEEP || left <= 0)
        return 0;
    if (change == PUNCH && fallocate(receiver->file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, place, run.length) == 0)
        return 0;
    return write_all(receiver->file, receiver->arrived + run.at, left < (off_t)run.length ? (size_t)left : run.length, place);
}

static int write_run(const struct receiver *receiver, off_t start, struct run run, chunk_set had_data)
{
    for (size_t at = run.at, end; at < run.at + run.length; at = end) {
        const enum change change = change_of_block(receiver, at, had_data);
        for (end = at + BLOCK_BYTES; end < run.at + run.length && change_of_block(receiver, end, had_data) == change;)
            end += BLOCK_BYTES;
        if (apply_change(receiver, change, start, (struct run){at, end - at}) < 0)
            return -1;
    }
    return 0;
}

static off_t bytes_of(chunk_set chunks) { return (off_t)__builtin_popcount(chunks) * CHUNK_BYTES; }

/* Reads the chunks that follow a summary, and writes them. Sets `changed` of the window. */
static int receive_window(struct receiver *receiver, const struct summary *theirs)
{
    const struct receiving *request = receiver->request;
    struct summary ours;
    struct run run;
    if (load_summary(receiver, theirs->start, &ours) < 0)
        return -1;
    const chunk_set changed = differing_chunks(&ours, theirs), had_data = chunks_with_data(&ours);
    const chunk_set sent = changed & chunks_with_data(theirs);
    if (changed == 0)
        return 0;
    for (chunk_set left = sent; take_run(&left, &run);)
        if (read_exactly(request->input, receiver->arrived + run.at, run.length) < 0)
            return -1;
    for (chunk_set left = changed & ~sent; take_run(&left, &run);)
        memset(receiver->arrived + run.at, 0, run.length);
    if (!request->is_thick && require_space(receiver->file, bytes_of(sent), request->reserve_bytes) < 0)
        return -1;
    if (read_chunks(&receiver->reader, theirs->start, changed & had_data, receiver->former) < 0)
        return -1;
    for (chunk_set left = changed; take_run(&left, &run);)
        if (write_run(receiver, theirs->start, run, had_data) < 0)
            return -1;
    receiver->changed[theirs->start / WINDOW_BYTES] = changed;
    receiver->sent_bytes += bytes_of(sent);
    return save_summary(receiver, theirs);
}

/* Passes a window on to the second thread. Fails if that has failed. */
static int pass_on(struct receiver *receiver, off_t start)
{
    pthread_mutex_lock(&receiver->lock);
    receiver->written_end = start + WINDOW_BYTES;
    receiver->unchecked_bytes += bytes_of(receiver->changed[start / WINDOW_BYTES]);
    if (receiver->unchecked_bytes >= MIN_CHECKED_BYTES)
        pthread_cond_signal(&receiver->has_work);
    const int failure = receiver->failure;
    pthread_mutex_unlock(&receiver->lock);
    errno = failure;
    return failure ? -1 : 0;
}

static int receive_windows(struct receiver *receiver)
{
    struct summary theirs;
    if (tell(receiver, &receiver->key, sizeof receiver->key) < 0)
        return -1;
    for (off_t least_start = 0;; least_start = theirs.start + WINDOW_BYTES) {
        if (read_answer(receiver, &theirs, least_start) < 0)
            return -1;
        if (theirs.start == END_OF_FILE)
            return 0;
        receiver->done_bytes += bytes_of(chunks_with_data(&theirs));
        if (receive_window(receiver, &theirs) < 0 || pass_on(receiver, theirs.start) < 0 || report_progress(receiver) < 0)
            return -1;
    }
}

static int read_back(const struct receiver *receiver, off_t start, off_t end)
{
    if (fdatasync(receiver->file) < 0)
        return -1;
    /* Also for a file system without direct I/O. */
    if (end > start)
        posix_fadvise(receiver->file, start, end - start, POSIX_FADV_DONTNEED);
    for (; start < end; start += WINDOW_BYTES) {
        const chunk_set changed = receiver->changed[start / WINDOW_BYTES];
        struct summary wanted, found;
        if (changed == 0)
            continue;
        if (load_summary(receiver, start, &wanted) < 0)
            return -1;
        found = wanted;
        if (summarize(&receiver->reader, &found, changed, receiver->checked) < 0)
            return -1;
        errno = EBADMSG;
        if (differing_chunks(&found, &wanted))
            return -1;
    }
    return 0;
}

/* The second thread. */
static void *check_windows(void *shared)
{
    struct receiver *receiver = shared;
    pthread_mutex_lock(&receiver->lock);
    for (off_t start = 0, is_last = 0; !is_last && !receiver->failure;) {
        if (!receiver->is_written && receiver->unchecked_bytes < MIN_CHECKED_BYTES) {
            pthread_cond_wait(&receiver->has_work, &receiver->lock);
            continue;
        }
        const off_t end = receiver->written_end;
        is_last = receiver->is_written;
        receiver->unchecked_bytes = 0;
        pthread_mutex_unlock(&receiver->lock);
        const int failure = read_back(receiver, start, end) < 0 ? errno : 0;
        start = end;
        pthread_mutex_lock(&receiver->lock);
        if (!receiver->failure)
            receiver->failure = failure;
    }
    pthread_mutex_unlock(&receiver->lock);
    return NULL;
}

static int receive_and_check(struct receiver *receiver)
{
    pthread_t checker;
    if ((errno = pthread_create(&checker, NULL, check_windows, receiver)) != 0)
        return -1;
    const int failure = receive_windows(receiver) < 0 ? errno : 0;
    pthread_mutex_lock(&receiver->lock);
    receiver->is_written = 1;
    if (!receiver->failure)
        receiver->failure = failure;
    pthread_cond_signal(&receiver->has_work);
    pthread_mutex_unlock(&receiver->lock);
    pthread_join(checker, NULL);
    errno = receiver->failure;
    return receiver->failure ? -1 : 0;
}

static int receive_all(struct receiver *receiver)
{
    const int directory = receiver->request->directory;
    errno = ENOMEM;
    if (!receiver->arrived || !receiver->former || !receiver->checked || !receiver->changed)
        return -1;
    if (open_files(receiver) < 0 || receive_and_check(receiver) < 0 || fsync(receiver->digests) < 0)
        return -1;
    return renameat(directory, OPEN_DIGESTS, directory, DIGESTS) < 0 ? -1 : fsync(directory);
}

int receive_chunks(const struct receiving *request)
{
    struct receiver receiver = {.request = request,
                                .file = -1,
                                .digests = -1,
                                .reader = {.file = -1, .size = request->size, .key = &receiver.key},
                                .arrived = new_window(),
                                .former = new_window(),
                                .checked = new_window(),
                                .changed = calloc(request->size / WINDOW_BYTES + 1, sizeof(chunk_set)),
                                .lock = PTHREAD_MUTEX_INITIALIZER,
                                .has_work = PTHREAD_COND_INITIALIZER};
    const int result = receive_all(&receiver);
    const int reason = receiver.sender_failure ? receiver.sender_failure : errno;
    /* Before the report, because a writer may follow at once, and it needs the lock. */
    close(receiver.file);
    close(receiver.reader.file);
    close(receiver.digests);
    free(receiver.arrived);
    free(receiver.former);
    free(receiver.checked);
    free(receiver.changed);
    if (result == 0)
        dprintf(request->reports, "received %lld\n", (long long)receiver.sent_bytes);
    else
        dprintf(request->reports, "%s %d %s\n", receiver.sender_failure ? "unreadable" : "failed", reason, strerror(reason));
    return result;
}
