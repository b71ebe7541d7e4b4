/*
 * Preloaded into tgtd so that connections without a login cost little. tgtd itself accepts any number, keeps them for ever, reads
 * whatever they send, and logs each of their mistakes.
 *
 * tgtd gets its connections from the waiting room (waiting-room.h): it waits for the room in place of its portals. Once the login is
 * complete (writer.c), this library does nothing with a connection.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include "login.h"
#include "preload.h"
#include "waiting-room.h"

/* A login has about 1,300 bytes. A smaller piece counts as PIECE_BYTES, because its cost does not depend on its size. */
enum { LOGIN_BYTES = 4096, PIECE_BYTES = 48, LINES_PER_MINUTE = 60 };
/* writer.c checks no login on a higher descriptor. */
enum { MAX_DESCRIPTORS = 1024 };

struct descriptor {
    /* For a portal: the descriptor of the room that tgtd waits for in its place. 0: it is no portal. */
    int stand_in;
    int is_guest;
    size_t bytes_left;
};

static struct descriptor descriptors[MAX_DESCRIPTORS];
/* tgtd logs each accept without a connection as an error. */
static __thread int is_next_line_wrong;

static int (*real_accept)(int, struct sockaddr *, socklen_t *);
static int (*real_close)(int);
static int (*real_epoll_ctl)(int, int, int, struct epoll_event *);
static ssize_t (*real_read)(int, void *, size_t);

static ssize_t write_log(void *unused, const char *text, size_t length)
{
    static time_t minute;
    static int lines;
    (void)unused;
    if (is_next_line_wrong) {
        is_next_line_wrong = 0;
        return (ssize_t)length;
    }
    if (time(NULL) / 60 != minute) {
        minute = time(NULL) / 60;
        lines = 0;
    }
    if (lines < LINES_PER_MINUTE)
        dprintf(STDERR_FILENO, "%.*s", (int)length, text);
    if (lines == LINES_PER_MINUTE)
        dprintf(STDERR_FILENO, "tgtd logs too much: skipping its messages for the rest of this minute\n");
    lines += lines <= LINES_PER_MINUTE;
    return (ssize_t)length;
}

__attribute__((constructor)) static void start(void)
{
    real_accept = (int (*)(int, struct sockaddr *, socklen_t *))symbol(RTLD_NEXT, "accept");
    real_close = (int (*)(int))symbol(RTLD_NEXT, "close");
    real_epoll_ctl = (int (*)(int, int, int, struct epoll_event *))symbol(RTLD_NEXT, "epoll_ctl");
    real_read = (ssize_t(*)(int, void *, size_t))symbol(RTLD_NEXT, "read");
    /* tgtd may still answer on a connection that the room has shut down. */
    signal(SIGPIPE, SIG_IGN);
    FILE *log = fopencookie(NULL, "w", (cookie_io_functions_t){.write = write_log});
    if (log && setvbuf(log, NULL, _IOLBF, BUFSIZ) == 0)
        stderr = log;
}

/* True if the text has the name of the initiator that the spec admits. Nothing that a target answers reveals this name. */
static int names_initiator(const uint8_t *text, size_t length)
{
    char spec[4096] = "\n", name[256], pair[sizeof name + 16];
    const char *path = getenv("OPENEBS_SPEC");
    const int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0)
        return 0;
    const ssize_t count = real_read(file, spec + 1, sizeof spec - 2);
    real_close(file);
    const char *line = count > 0 ? strstr(spec, "\nadmit ") : NULL;
    if (!line || sscanf(line, " admit %255s", name) != 1)
        return 0;
    return memmem(text, length, pair, (size_t)sprintf(pair, "InitiatorName=%s", name) + 1) != NULL;
}

struct greeting read_greeting(const uint8_t *received, size_t length)
{
    if (length < HEADER_BYTES)
        return (struct greeting){.is_complete = 0};
    const size_t whole = HEADER_BYTES + data_length(received);
    if (whole > GREETING_BYTES)
        return (struct greeting){.is_complete = 1, .length = GREETING_BYTES};
    if (length < whole)
        return (struct greeting){.is_complete = 0};
    return (struct greeting){.is_complete = 1, .length = whole, .is_expected = names_initiator(received, whole)};
}

static int is_known(int fd) { return fd >= 0 && fd < MAX_DESCRIPTORS; }

static int option_of(int fd, int option)
{
    int value = 0;
    socklen_t length = sizeof value;
    getsockopt(fd, SOL_SOCKET, option, &value, &length);
    return value;
}

static int is_portal(int fd) { return option_of(fd, SO_ACCEPTCONN) && option_of(fd, SO_DOMAIN) != AF_UNIX; }

int epoll_ctl(int epoll, int operation, int fd, struct epoll_event *event)
{
    if (!is_known(fd) || room_owns(epoll))
        return real_epoll_ctl(epoll, operation, fd, event);
    struct descriptor *portal = &descriptors[fd];
    if (operation == EPOLL_CTL_ADD && is_portal(fd)) {
        /* A copy, because tgtd has two portals while it changes its address. */
        const int copy = fcntl(room_open(), F_DUPFD_CLOEXEC, 1);
        if (copy < 0 || room_listen(fd) < 0)
            return -1;
        portal->stand_in = copy;
    }
    return real_epoll_ctl(epoll, operation, portal->stand_in ? portal->stand_in : fd, event);
}

int accept(int listener, struct sockaddr *address, socklen_t *length)
{
    if (!is_known(listener) || !descriptors[listener].stand_in)
        return real_accept(listener, address, length);
    const int fd = room_next();
    if (is_known(fd)) {
        descriptors[fd] = (struct descriptor){.is_guest = 1, .bytes_left = LOGIN_BYTES};
        getpeername(fd, address, length);
        return fd;
    }
    if (fd >= 0) {
        room_forget(fd);
        real_close(fd);
    }
    is_next_line_wrong = 1;
    errno = EAGAIN;
    return -1;
}

/* For a guest, the connection seems to end after LOGIN_BYTES. */
ssize_t read(int fd, void *buffer, size_t length)
{
    if (!is_known(fd) || !descriptors[fd].is_guest)
        return real_read(fd, buffer, length);
    size_t *left = &descriptors[fd].bytes_left;
    const ssize_t count = *left == 0 ? 0 : real_read(fd, buffer, length < *left ? length : *left);
    if (count > 0) {
        const size_t cost = count < PIECE_BYTES ? PIECE_BYTES : (size_t)count;
        *left -= cost < *left ? cost : *left;
    }
    return count;
}

/* Called by writer.c. */
void openebs_logged_in(int fd)
{
    descriptors[fd].is_guest = 0;
    room_trust(fd);
}

int close(int fd)
{
    if (is_known(fd)) {
        if (descriptors[fd].is_guest)
            room_forget(fd);
        if (descriptors[fd].stand_in)
            real_close(descriptors[fd].stand_in);
        descriptors[fd] = (struct descriptor){.is_guest = 0};
    }
    return real_close(fd);
}
