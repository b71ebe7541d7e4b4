/*
 * Listens on the ports of etcd at the host's address, and passes connections on to the same ports on loopback. etcd itself accepts
 * any number of connections, waits for ever for their TLS handshakes, and logs each one that fails.
 *
 * usage: openebs-gate FILE ADDRESS PORT...
 *
 * Connections come from the waiting room (waiting-room.h). The gate has no key, and changes no byte. It only watches whether etcd
 * answers after the handshake, which it does only for a valid certificate. The first message of a TLS library always has the same
 * length, so the gate expects the lengths with which that has happened before. FILE keeps them for the next start.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
#include "waiting-room.h"

/* Records of TLS, RFC 8446, 5.1. An encrypted alert has 24 bytes with its header. */
enum { RECORD_HEADER = 5, RECORD_LENGTH = 3, ENCRYPTED = 23, ALERT_BYTES = 24 };
/* etcd answers a snapshot only at its end, so a guest that keeps sending this much may stay. etcd ends a handshake that is too long. */
enum { PROGRESS_BYTES = 65536 };
/* Each piece wakes the gate and etcd. A guest may send a few small ones; beyond that, they must be as large as packets. */
enum { SMALL_PIECES = 32, PIECE_BYTES = 512 };
/* The limit of open files of the container. */
enum { MAX_DESCRIPTORS = 65536 };
/* A heartbeat on another connection waits for no more than this. */
enum { CHUNK_BYTES = 65536, CHUNKS_PER_EVENT = 4, EVENTS_PER_STEP = 64 };
/* Ends an idle connection to a host that does not answer for a minute. With data under way, the kernel's own limit applies. */
enum { IDLE_SECONDS = 30, PROBE_SECONDS = 10, PROBES = 3 };

struct side {
    /* The descriptor of the other side; 0: this one is closed. */
    int other;
    int is_etcd;
    /* These are only for the caller's side. */
    int is_guest;
    size_t bytes, pieces;
};

/* The port has the same place in the addresses of both families. */
union address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

static struct side sides[MAX_DESCRIPTORS];
static uint8_t is_expected[GREETING_BYTES + 1];
static int room, events, expected_file;

struct greeting read_greeting(const uint8_t *received, size_t length)
{
    if (length < RECORD_HEADER)
        return (struct greeting){.is_complete = 0};
    const size_t whole = RECORD_HEADER + ((size_t)received[RECORD_LENGTH] << 8 | received[RECORD_LENGTH + 1]);
    const size_t seen = whole < GREETING_BYTES ? whole : GREETING_BYTES;
    return (struct greeting){.is_complete = length >= seen, .length = seen, .is_expected = is_expected[seen]};
}

static void trust(int caller)
{
    const size_t length = room_trust(caller);
    sides[caller].is_guest = 0;
    if (is_expected[length])
        return;
    is_expected[length] = 1;
    if (pwrite(expected_file, &is_expected[length], 1, (off_t)length) < 0)
        perror("cannot record which callers of etcd to expect after a restart");
}

static void set_option(int fd, int level, int option, int value) { setsockopt(fd, level, option, &value, sizeof value); }

/* Also reports again what is ready already. */
static int watch(int operation, int fd)
{
    struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLET, .data.fd = fd};
    return epoll_ctl(events, operation, fd, &event);
}

static void disconnect(int fd)
{
    const int both[] = {fd, sides[fd].other};
    for (int at = 0; at < 2; at++) {
        room_forget(both[at]);
        sides[both[at]] = (struct side){.other = 0};
        close(both[at]);
    }
}

/*
 * etcd sends each of its parts of a handshake in one piece, which begins with a record that is not encrypted. After a failed
 * handshake it only sends an alert.
 */
static void observe(int from, const uint8_t *chunk, size_t length)
{
    struct side *side = &sides[from];
    if (side->is_etcd && sides[side->other].is_guest && chunk[0] == ENCRYPTED && length > ALERT_BYTES)
        trust(side->other);
    if (!side->is_guest)
        return;
    if (side->bytes % PROGRESS_BYTES + length >= PROGRESS_BYTES)
        room_extend(from);
    side->bytes += length;
    side->pieces += 1;
}

static int is_trickling(const struct side *side) { return side->is_guest && side->pieces > SMALL_PIECES + side->bytes / PIECE_BYTES; }

/* Returns 0 if the connection has ended. Takes from the kernel only what the other side has accepted, so it needs no buffers. */
static int pass_on(int from)
{
    static uint8_t chunk[CHUNK_BYTES];
    const int to = sides[from].other;
    for (int left = CHUNKS_PER_EVENT; left > 0; left--) {
        const ssize_t length = recv(from, chunk, sizeof chunk, MSG_PEEK);
        if (length <= 0)
            return length < 0 && errno == EAGAIN;
        const ssize_t sent = send(to, chunk, (size_t)length, MSG_NOSIGNAL);
        if (sent < 0)
            return errno == EAGAIN;
        observe(from, chunk, (size_t)sent);
        if (is_trickling(&sides[from]))
            return 0;
        /* The rest of etcd's piece could look like an answer. */
        if (sent < length && sides[to].is_guest)
            return 0;
        recv(from, chunk, (size_t)sent, MSG_TRUNC);
    }
    return watch(EPOLL_CTL_MOD, from) == 0;
}

/* Returns a connection to the port on loopback at which the caller has arrived, or -1. */
static int connect_to_etcd(int caller)
{
    union address own;
    socklen_t length = sizeof own;
    if (getsockname(caller, &own.any, &length) < 0)
        return -1;
    const struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = own.v4.sin_port, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (fd < 0 || (fd < MAX_DESCRIPTORS && (connect(fd, (const struct sockaddr *)&to, sizeof to) == 0 || errno == EINPROGRESS)))
        return fd;
    close(fd);
    return -1;
}

static void admit(int caller)
{
    const int etcd = caller < MAX_DESCRIPTORS ? connect_to_etcd(caller) : -1;
    if (etcd < 0) {
        room_forget(caller);
        close(caller);
        return;
    }
    set_option(etcd, IPPROTO_TCP, TCP_NODELAY, 1);
    sides[caller] = (struct side){.other = etcd, .is_guest = 1};
    sides[etcd] = (struct side){.other = caller, .is_etcd = 1};
    if (watch(EPOLL_CTL_ADD, caller) < 0 || watch(EPOLL_CTL_ADD, etcd) < 0)
        disconnect(caller);
}

static void serve(int fd)
{
    const int other = sides[fd].other;
    if (other == 0)
        return;
    /* Both directions, also if one has ended: the last bytes of the other one say why. */
    const int is_open = pass_on(fd);
    if (!pass_on(other) || !is_open)
        disconnect(fd);
}

static void listen_at(const char *address, const char *port)
{
    union address own = {.v6 = {.sin6_family = AF_INET6, .sin6_port = htons((uint16_t)atoi(port))}};
    if (inet_pton(AF_INET, address, &own.v4.sin_addr) == 1)
        own.any.sa_family = AF_INET;
    else if (inet_pton(AF_INET6, address, &own.v6.sin6_addr) != 1) {
        fprintf(stderr, "invalid address for etcd: %s, port %s\n", address, port);
        exit(1);
    }
    const int fd = socket(own.any.sa_family, SOCK_STREAM, 0);
    set_option(fd, SOL_SOCKET, SO_REUSEADDR, 1);
    /* Connections inherit these. */
    set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
    set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, IDLE_SECONDS);
    set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, PROBE_SECONDS);
    set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, PROBES);
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
    if (bind(fd, &own.any, sizeof own) < 0 || listen(fd, SOMAXCONN) < 0 || room_listen(fd) < 0) {
        fprintf(stderr, "cannot listen for etcd on %s, port %s: %m\n", address, port);
        exit(1);
    }
}

static int watch_room(void)
{
    room = room_open();
    events = epoll_create1(0);
    struct epoll_event event = {.events = EPOLLIN, .data.fd = room};
    return epoll_ctl(events, EPOLL_CTL_ADD, room, &event);
}

/* Waits for events, handles them, and returns their number. */
static int step(int wait_ms)
{
    struct epoll_event ready[EVENTS_PER_STEP];
    const int found = epoll_wait(events, ready, EVENTS_PER_STEP, wait_ms);
    for (int at = 0; at < found; at++) {
        const int caller = ready[at].data.fd == room ? room_next() : -1;
        if (caller >= 0)
            admit(caller);
        else
            serve(ready[at].data.fd);
    }
    return found;
}

int main(int count, char **arguments)
{
    if (count < 4) {
        fprintf(stderr, "usage: openebs-gate FILE ADDRESS PORT...\n");
        return 2;
    }
    if (watch_room() < 0) {
        perror("cannot wait for connections");
        return 1;
    }
    /* The gate also works without the file, for example on a full disk. */
    expected_file = open(arguments[1], O_RDWR | O_CREAT, 0600);
    if (read(expected_file, is_expected, sizeof is_expected) < 0)
        perror("cannot read which callers of etcd to expect");
    for (size_t length = 0; length < sizeof is_expected; length++)
        is_expected[length] = is_expected[length] != 0;
    for (int at = 3; at < count; at++)
        listen_at(arguments[2], arguments[at]);
    for (;;)
        step(-1);
}
