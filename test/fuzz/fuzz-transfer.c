/* Fuzzes send.c and receive.c. Each reads what the keeper of another host has written. Here files stand for their connection. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include "chunks.h"
#include "fuzz.h"
#include "transfer.h"

enum { MAX_BYTES = 2 * WINDOW_BYTES + 3 * CHUNK_BYTES, MAX_PIECE_BYTES = 2 * CHUNK_BYTES };

static int directory;

static void remove_files(void)
{
    unlinkat(directory, "disk.img", 0);
    unlinkat(directory, "digests", 0);
    unlinkat(directory, "digests.open", 0);
}

/* Syncs and huge pages would take most of the time. */
int __wrap_fsync(int) { return 0; }
int __wrap_fdatasync(int) { return 0; }
int __wrap_madvise(void *, size_t, int) { return 0; }

void set_up(void)
{
    char *program = realpath("/proc/self/exe", NULL);
    directory = open(dirname(program), O_RDONLY | O_DIRECTORY);
    require(directory >= 0, "the fuzzer can receive into its own folder");
    free(program);
}

static off_t size_of(int file) { return lseek(file, 0, SEEK_END); }

/* Returns the content, with a zero behind it, and closes the file. The caller frees it. */
static char *take_content(int file)
{
    const off_t size = size_of(file);
    char *content = calloc(size + 1, 1);
    require(pread(file, content, size, 0) == size, "the fuzzer can read a file");
    close(file);
    return content;
}

/* Writes random bytes or zeros at a few places. */
static void scribble(int file, off_t size)
{
    static uint8_t piece[MAX_PIECE_BYTES];
    for (size_t left = below(4); left > 0; left--) {
        const off_t start = below(size);
        const size_t length = 1 + below(size - start < MAX_PIECE_BYTES ? size - start : MAX_PIECE_BYTES);
        if (one_in(4))
            memset(piece, 0, length);
        else
            fill(piece, length);
        require(pwrite(file, piece, length, start) > 0, "the fuzzer can write a file");
    }
}

/* Returns the reports. The caller frees them. */
static char *receive(off_t size, int input)
{
    const int reports = memfd_create("reports", 0);
    lseek(input, 0, SEEK_SET);
    receive_chunks(&(struct receiving){.directory = directory, .size = size, .input = input, .reports = reports});
    close(input);
    return take_content(reports);
}

/* Returns a file with what the receiver tells the sender. The next receiver has the same key. */
static int ask_receiver(off_t size)
{
    const int told = memfd_create("told", 0);
    char *reports = receive(size, memfd_create("nothing", 0));
    char *rest = reports;
    for (char *line; (line = strsep(&rest, "\n"));) {
        if (strncmp(line, "tell ", 5) != 0)
            continue;
        size_t length = 0;
        for (const char *digits = line + 5; *digits; digits += 2)
            line[length++] = (char)strtol((char[]){digits[0], digits[1], 0}, NULL, 16);
        require(write(told, line, length) > 0, "the fuzzer can write a file");
    }
    free(reports);
    require(renameat(directory, "digests.open", directory, "digests") == 0, "a receiver that has failed leaves no valid digests");
    return told;
}

/* Damages the summary at this place of a stream, or any other bytes. Returns 1 if the summary may be for another valid window now. */
static int damage_stream(int stream, off_t place, off_t size)
{
    const int64_t starts[] = {-WINDOW_BYTES, 1, (size / WINDOW_BYTES + 1) * WINDOW_BYTES, (int64_t)1 << 40, INT64_MIN};
    const off_t length = size_of(stream);
    uint8_t bytes[32];
    const size_t way = below(4);
    if (way == 0)
        return ftruncate(stream, below(length));
    if (way == 1)
        return pwrite(stream, &starts[below(sizeof starts / sizeof *starts)], sizeof *starts, place) < 0;
    const off_t start = way == 2 ? place : (off_t)below(length - sizeof bytes);
    require(pread(stream, bytes, sizeof bytes, start) == sizeof bytes, "the fuzzer can read a stream");
    damage(bytes, sizeof bytes);
    require(pwrite(stream, bytes, sizeof bytes, start) > 0, "the fuzzer can write a stream");
    return way == 2;
}

static int has_failed(const char *reports, const char *word, int reason)
{
    char line[32];
    snprintf(line, sizeof line, "\n%s %d ", word, reason);
    return strstr(reports, line) != NULL;
}

static const char *outcome_of(const char *reports)
{
    if (strstr(reports, "\nreceived "))
        return "received";
    if (strstr(reports, "\nunreadable "))
        return "the receiver is rejected";
    if (has_failed(reports, "failed", EBADMSG))
        return "other data";
    if (has_failed(reports, "failed", ECONNRESET))
        return "cut off";
    require(has_failed(reports, "failed", EPROTO), "the receiver reports a result that input can cause");
    return "the sender is rejected";
}

static void compare_files(int source, off_t size, int must_be_equal)
{
    const int file = openat(directory, "disk.img", O_RDONLY);
    require(size_of(file) == size, "no input changes the size of the file");
    char *sent = take_content(source), *received = take_content(file);
    require(!must_be_equal || memcmp(sent, received, size) == 0, "after a success the files are equal");
    free(sent);
    free(received);
}

/* Returns 1 if a summary of the sender's stream is for a window outside of the file. It only looks at the first one. */
static int leaves_file(int stream, off_t size)
{
    int64_t start;
    return pread(stream, &start, sizeof start, 0) == sizeof start && start != END_OF_FILE && (start < 0 || start >= size);
}

void run_case(void)
{
    const off_t size = 1 + below(one_in(4) ? MAX_BYTES : 4 * CHUNK_BYTES);
    const int source = memfd_create("source", 0), stream = memfd_create("stream", 0);
    remove_files();
    const int file = openat(directory, "disk.img", O_WRONLY | O_CREAT, 0600);
    require(ftruncate(source, size) == 0, "the fuzzer can make the source");
    scribble(source, size);
    scribble(file, size + below(CHUNK_BYTES));
    close(file);

    enum { NOTHING, TOLD, SENT } damaged = one_in(5) ? NOTHING : one_in(3) ? TOLD : SENT;
    const int told = ask_receiver(size);
    int may_differ = damaged == TOLD && damage_stream(told, sizeof(struct key), size);
    lseek(told, 0, SEEK_SET);
    send_chunks(&(struct sending){.file = dup(source), .size = size, .is_final = 1, .input = told, .output = stream});
    close(told);
    may_differ |= damaged == SENT && damage_stream(stream, 0, size);
    const int is_outside = leaves_file(stream, size) && size_of(stream) >= (off_t)sizeof(struct summary);

    char *reports = receive(size, stream);
    const char *outcome = outcome_of(reports);
    const int is_received = strcmp(outcome, "received") == 0;
    require(is_received || damaged != NOTHING, "a transfer without damage succeeds");
    require(!is_outside || has_failed(reports, "failed", EPROTO), "a window outside of the file is rejected");
    require(is_received == (faccessat(directory, "digests", F_OK, 0) == 0), "only a success leaves valid digests");
    compare_files(source, size, is_received && !may_differ);
    reached(outcome);
    free(reports);
}
