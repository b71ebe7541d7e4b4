/*
 * Preloaded into tgtd so that a volume never has two writers, whatever their hosts know or believe.
 *
 * A copy of a host has the name and the password of the original, so an account alone does not distinguish them. Each
 * initiator process identifies itself with a random number, and says how many logins it has completed (login.c). This library
 * sees the response that would complete a login, and refuses it unless one of these is true:
 *
 * 1. The process was the last one that this target admitted for the account. So it can always reconnect. But once another
 *    process was admitted, it never returns, because its host has an outdated cache.
 * 2. The process has never been logged in, and the last one is gone: it has logged out, or its connection is closed and it has
 *    sent nothing for AWAY_MS.
 *
 * Also, a process can log in only after the last connection is closed. tgtd closes it after its last write, so none arrives late.
 *
 * The file $OPENEBS_WRITER contains the account (Target.pm) and the last process with the number of its logins. If it cannot be
 * written, nobody can log in. After a power failure the account is replaced, so the file needs no sync.
 *
 * If the target has missed logins of the process, its host is in an earlier state, for example that of a snapshot. Then the
 * writes since are lost, and Target.pm never admits the account again.
 *
 * The file's modification time says until when tgtd ran. If the backing file is newer, another program has written to it since.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "preload.h"
#include "login.h"

/* QEMU sends a ping every 5 s. If the network works, it reconnects within 3 s (reconnect.c). */
enum { AWAY_MS = 10000, CLOSING_MS = 10000 };
/* Ends the connection of a host that does not answer for 15 s. */
enum { IDLE_SECONDS = 6, PROBE_SECONDS = 3, PROBES = 3, ANSWER_MS = 15000 };
/* Much shorter than $LATE_SECONDS in Target.pm. */
enum { NOTE_SECONDS = 5 };
enum { MAX_DESCRIPTORS = 1024, MAX_ACCOUNT = 255 };

/* What tgtd has written to a connection. It asks for a password in each session that can reach the volume. */
enum progress { NOTHING, CHALLENGE, FULL_LOGIN };

struct connection {
    enum progress progress;
    /* The length of the data in the last message, and how much of that message tgtd has still to write. */
    size_t data_bytes, bytes_left;
};

static struct connection connections[MAX_DESCRIPTORS];

struct writer {
    char account[MAX_ACCOUNT + 1];
    /* Empty: the last process has logged out. */
    char process[2 * PROCESS_BYTES + 1];
    int logins;
};

static ssize_t (*real_write)(int, const void *, size_t);
static int (*real_close)(int);
/* portal.c */
extern void openebs_logged_in(int fd) __attribute__((weak));
static const char *record_file;
/* When the last closed connection received its last data, or when tgtd started. */
static int64_t heard_at;
/* When this library found a connection that has ended, but that tgtd has not closed; 0: there is none. */
static int64_t ended_at;

static int64_t now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * (int64_t)1000 + now.tv_nsec / 1000000;
}

__attribute__((constructor)) static void start(void)
{
    real_write = (ssize_t(*)(int, const void *, size_t))symbol(RTLD_NEXT, "write");
    real_close = (int (*)(int))symbol(RTLD_NEXT, "close");
    record_file = getenv("OPENEBS_WRITER");
    heard_at = now_ms();
}

static int read_last_writer(struct writer *last)
{
    char line[2 * MAX_ACCOUNT] = "";
    const int file = record_file ? open(record_file, O_RDONLY | O_CLOEXEC) : -1;
    const ssize_t length = file < 0 ? -1 : read(file, line, sizeof line - 1);
    if (file >= 0)
        real_close(file);
    *last = (struct writer){.logins = 0};
    return length > 0 && sscanf(line, "%255s %10s %d", last->account, last->process, &last->logins) >= 1;
}

/* Overwrites the file in place, because a full disk has no space for a new one. */
static int record_last_writer(const struct writer *last)
{
    char line[2 * MAX_ACCOUNT];
    const int length = last->process[0] ? snprintf(line, sizeof line, "%s %s %d\n", last->account, last->process, last->logins)
                                        : snprintf(line, sizeof line, "%s\n", last->account);
    const int file = open(record_file, O_WRONLY | O_CLOEXEC);
    const int done = file >= 0 && real_write(file, line, (size_t)length) == length && ftruncate(file, length) == 0;
    if (file >= 0)
        real_close(file);
    return done;
}

/* A thread of its own, so that no write waits for the disk with the record. */
static void *note_time(void *unused)
{
    for (;;) {
        utimensat(AT_FDCWD, record_file, NULL, 0);
        sleep(NOTE_SECONDS);
    }
    return unused;
}

static void start_noting(void)
{
    static pthread_t thread;
    if (!thread && pthread_create(&thread, NULL, note_time, NULL) != 0)
        perror("cannot record how long the target runs");
}

static void set_tcp(int fd, int option, int value) { setsockopt(fd, IPPROTO_TCP, option, &value, sizeof value); }

/* Returns another connection with a complete login, or -1. */
static int other_connection(int fd)
{
    for (int other = 0; other < MAX_DESCRIPTORS; other++)
        if (other != fd && connections[other].progress == FULL_LOGIN)
            return other;
    return -1;
}

/*
 * Returns true once no connection is left. A host that has restarted or closed the connection rejects the probe, which ends it.
 * tgtd closes a connection that has ended after its last write, which can wait for the disk.
 */
static int is_alone(int fd)
{
    struct tcp_info info;
    socklen_t length = sizeof info;
    const int other = other_connection(fd);
    if (other < 0) {
        ended_at = 0;
        return 1;
    }
    set_tcp(other, TCP_KEEPIDLE, 1);
    if (getsockopt(other, IPPROTO_TCP, TCP_INFO, &info, &length) < 0 || info.tcpi_state == TCP_ESTABLISHED)
        return 0;
    if (ended_at == 0)
        ended_at = now_ms();
    /* In case tgtd has lost track of it. Target.pm starts a new tgtd. */
    if (now_ms() - ended_at > CLOSING_MS)
        _exit(1);
    return 0;
}

/*
 * Returns the status for a process that was admitted last, by its own count of logins and that of the record. The response to the
 * last login may have been lost, so the record can be one login ahead. If it is further ahead, the process comes from a snapshot
 * of its host's memory.
 */
static int check_logins(int process, int recorded)
{
    const int missed = (process - recorded + MAX_LOGINS) % MAX_LOGINS;
    if (missed == 0 || missed == MAX_LOGINS - 1)
        return 0;
    if (missed > MAX_LOGINS / 2)
        return REPLACED;
    _exit(EXIT_OUTDATED);
}

/* Returns the status for the login response; 0: admitted. */
static int decide(int fd, const uint8_t *isid)
{
    struct writer last;
    char process[2 * PROCESS_BYTES + 1];
    const int logins = isid[0] & MAX_LOGINS;
    if (!read_last_writer(&last))
        return TRY_AGAIN;
    for (int at = 0; at < PROCESS_BYTES; at++)
        sprintf(process + 2 * at, "%02x", isid[1 + at]);
    const int is_last = strcmp(process, last.process) == 0;
    if (!is_last && logins > 0)
        return REPLACED;
    if (is_last && check_logins(logins, last.logins) != 0)
        return REPLACED;
    if (!is_alone(fd))
        return is_last ? TRY_AGAIN : IN_USE;
    if (!is_last && last.process[0] != 0 && now_ms() - heard_at < AWAY_MS)
        return IN_USE;
    strcpy(last.process, process);
    last.logins = after_login(logins);
    if (record_last_writer(&last))
        return 0;
    perror("refusing the initiator: cannot save its login in /var/lib/openebs/containers");
    return TRY_AGAIN;
}

static void forget_writer(void)
{
    struct writer last;
    if (!read_last_writer(&last))
        return;
    last.process[0] = 0;
    last.logins = 0;
    record_last_writer(&last);
}

/* Sends a response without data that refuses the login, and ends the connection. */
static ssize_t refuse(int fd, const uint8_t *response, int status)
{
    uint8_t refusal[HEADER_BYTES];
    memcpy(refusal, response, sizeof refusal);
    refusal[FLAGS] = 0;
    memset(refusal + DATA_LENGTH, 0, 3);
    refusal[STATUS] = (uint8_t)(status >> 8);
    refusal[STATUS + 1] = (uint8_t)status;
    if (real_write(fd, refusal, sizeof refusal) < 0)
        perror("cannot refuse a login");
    shutdown(fd, SHUT_RDWR);
    errno = EPIPE;
    return -1;
}

static int completes_login(const uint8_t *header)
{
    return (header[0] & OPCODE) == LOGIN_RESPONSE && header[STATUS] == 0 && (header[FLAGS] & TRANSIT) &&
           (header[FLAGS] & 3) == FULL_FEATURE;
}

static void admit(int fd)
{
    connections[fd].progress = FULL_LOGIN;
    if (openebs_logged_in)
        openebs_logged_in(fd);
    start_noting();
    set_tcp(fd, TCP_KEEPIDLE, IDLE_SECONDS);
    set_tcp(fd, TCP_KEEPINTVL, PROBE_SECONDS);
    set_tcp(fd, TCP_KEEPCNT, PROBES);
    set_tcp(fd, TCP_USER_TIMEOUT, ANSWER_MS);
}

static ssize_t write_header(int fd, const uint8_t *header)
{
    struct connection *connection = &connections[fd];
    if (connection->progress == CHALLENGE && completes_login(header)) {
        const int status = decide(fd, header + ISID);
        if (status != 0)
            return refuse(fd, header, status);
        admit(fd);
    }
    if (connection->progress == FULL_LOGIN && (header[0] & OPCODE) == LOGOUT_RESPONSE)
        forget_writer();
    const ssize_t written = real_write(fd, header, HEADER_BYTES);
    if (written > 0) {
        connection->data_bytes = padded(data_length(header));
        connection->bytes_left = HEADER_BYTES + connection->data_bytes - (size_t)written;
    }
    return written;
}

/* Writes the data of a message, or the rest of a header that the socket has accepted only in part. */
static ssize_t write_rest(int fd, const void *rest, size_t length)
{
    static const char challenge[] = "CHAP_C=0x";
    struct connection *connection = &connections[fd];
    const int is_data = connection->bytes_left <= connection->data_bytes;
    if (connection->progress == NOTHING && is_data && memmem(rest, length, challenge, sizeof challenge - 1))
        connection->progress = CHALLENGE;
    const ssize_t written = real_write(fd, rest, length);
    if (written > 0)
        connection->bytes_left -= (size_t)written < connection->bytes_left ? (size_t)written : connection->bytes_left;
    return written;
}

/*
 * tgtd writes the header of a message first, and then its data. Only the position tells them apart, because peers choose parts of
 * both: a header repeats their ISID and tag, and data is the content of the volume or repeats their keys.
 */
ssize_t write(int fd, const void *data, size_t length)
{
    if (fd < 0 || fd >= MAX_DESCRIPTORS)
        return real_write(fd, data, length);
    if (connections[fd].bytes_left > 0)
        return write_rest(fd, data, length);
    return length == HEADER_BYTES ? write_header(fd, data) : real_write(fd, data, length);
}

int close(int fd)
{
    if (fd >= 0 && fd < MAX_DESCRIPTORS) {
        struct tcp_info info;
        socklen_t length = sizeof info;
        if (connections[fd].progress == FULL_LOGIN && getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &length) == 0)
            heard_at = now_ms() - info.tcpi_last_data_recv;
        connections[fd] = (struct connection){.progress = NOTHING};
    }
    return real_close(fd);
}
