/* See callers.h. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <unistd.h>
#include "callers.h"
#include "fuzz.h"
#include "waiting-room.h"

/* A flood has more callers than the room has places. An unauthenticated caller may wait for 15 s, and then has 15 s for his login. */
enum { FEW = 8, FLOOD = 1000, STAY_MS = 15100, MAX_ROUNDS = 10000 };
/* The room accepts no more than this without a pause. */
enum { ACCEPTS_AT_ONCE = 512 };
/* portal.c serves only the descriptors below 1024, so the callers use higher ones. */
enum { FIRST_CALLER_FD = 2048, DESCRIPTORS = 4096 };

static struct caller callers[FLOOD];
static size_t caller_count, accepted_count, flood_count;
/* The other ends of the callers' connections, until the room accepts them. */
static int backlog[FLOOD];
static struct caller *accepted[DESCRIPTORS];
static int listener, timer, is_ticking;

int open_listener(void)
{
    const struct rlimit limit = {DESCRIPTORS, DESCRIPTORS};
    require(setrlimit(RLIMIT_NOFILE, &limit) == 0, "the fuzzer may open 4096 files");
    return listener = eventfd(0, EFD_NONBLOCK | EFD_SEMAPHORE);
}

struct caller *caller_at(int fd) { return accepted[fd]; }

int __wrap_accept4(int, struct sockaddr *address, socklen_t *, int)
{
    eventfd_t one;
    if (eventfd_read(listener, &one) < 0)
        return -1;
    memset(address, (int)below(4), sizeof(struct sockaddr_in6));
    address->sa_family = one_in(2) ? AF_INET : AF_INET6;
    const int fd = backlog[accepted_count];
    accepted[fd] = &callers[accepted_count++];
    return fd;
}

int __wrap_timerfd_create(int, int) { return timer = eventfd(0, EFD_NONBLOCK); }

int __wrap_timerfd_settime(int, int, const struct itimerspec *times, struct itimerspec *)
{
    is_ticking = times->it_value.tv_nsec > 0;
    return times->it_value.tv_nsec == 1 ? eventfd_write(timer, 1) : 0;
}

/* Reads as tgtd or etcd does. Returns false if there was nothing to read. */
static int read_as_server(struct caller *caller)
{
    uint8_t received[MAX_BYTES];
    const ssize_t count = read(caller->server_fd, received, sizeof received);
    if (count < 0 && errno == EAGAIN)
        return 0;
    if (count <= 0) {
        close(caller->server_fd);
        caller->server_fd = -1;
        return 1;
    }
    const size_t from = caller->arrived;
    caller->arrived += (size_t)count;
    require(caller->arrived <= caller->sent && memcmp(received, caller->message + from, (size_t)count) == 0,
            "the server gets the bytes that the caller has sent");
    answer(caller, from == 0);
    return 1;
}

static void settle(void)
{
    for (int round = 0, is_busy = 1; is_busy; round++) {
        require(round < MAX_ROUNDS, "the server becomes idle");
        is_busy = run_server();
        if (is_busy)
            continue;
        for (size_t at = 0; at < caller_count; at++)
            is_busy |= callers[at].server_fd >= 0 && read_as_server(&callers[at]);
    }
}

static void pass_time(int64_t milliseconds)
{
    settle();
    advance_clock(milliseconds);
    if (is_ticking)
        eventfd_write(timer, 1);
    settle();
}

static void send_more(struct caller *caller, size_t most)
{
    const size_t left = caller->length - caller->sent;
    const ssize_t count = send(caller->fd, caller->message + caller->sent, most < left ? most : left, MSG_NOSIGNAL);
    caller->sent += count > 0 ? (size_t)count : 0;
}

/* The room has a buffer with spare bytes, in which a read behind the end of the input would go unnoticed. */
static void parse_alone(const struct caller *caller)
{
    const size_t most = caller->length < GREETING_BYTES ? caller->length : GREETING_BYTES;
    const size_t length = 1 + below(one_in(2) && most > 64 ? 64 : most);
    uint8_t *received = exact_copy(caller->message, length);
    const struct greeting greeting = read_greeting(received, length);
    require(!greeting.is_complete || greeting.length <= length || greeting.length == GREETING_BYTES, "a complete greeting has arrived");
    free(received);
}

static void make_unauthenticated_message(struct caller *caller)
{
    if (one_in(2))
        damage(caller->message, caller->length);
    if (one_in(2)) {
        const size_t more = below(MAX_BYTES - caller->length);
        fill(caller->message + caller->length, more);
        caller->length += more;
    }
}

static void add_caller(void)
{
    int ends[2];
    require(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0, "descriptors do not leak");
    backlog[caller_count] = ends[0];
    struct caller *caller = &callers[caller_count++];
    caller->is_member = one_in(5);
    caller->length = make_greeting(caller->message, caller->is_member);
    caller->sent = caller->arrived = 0;
    caller->server_fd = -1;
    caller->fd = fcntl(ends[1], F_DUPFD, FIRST_CALLER_FD);
    close(ends[1]);
    if (caller->is_member)
        send_more(caller, caller->length);
    else
        make_unauthenticated_message(caller);
    parse_alone(caller);
    eventfd_write(listener, 1);
}

static void act_unauthenticated(struct caller *caller)
{
    if (caller->is_member || caller->fd < 0)
        return;
    if (one_in(12)) {
        close(caller->fd);
        caller->fd = -1;
        return;
    }
    for (size_t pieces = one_in(12) ? 60 : 0; pieces > 0; pieces--) {
        send_more(caller, 1 + below(3));
        run_server();
    }
    send_more(caller, 1 + below(one_in(2) ? 64 : MAX_BYTES));
}

static void check_and_hang_up(struct caller *caller, int is_flood)
{
    uint8_t received[MAX_BYTES];
    ssize_t count;
    int has_answer = 0;
    while ((count = recv(caller->fd, received, sizeof received, 0)) > 0)
        has_answer = 1;
    const int is_open = count < 0 && errno == EAGAIN;
    const int is_trusted = caller->is_member && has_answer;
    require(is_trusted || !caller->is_member || is_flood, "a member gets through");
    require(is_open || !is_trusted, "a member stays connected");
    require(!is_open || is_trusted, "an unauthenticated caller is sent away");
    reached(is_trusted ? "a member stays" : caller->arrived > 0 ? "an unauthenticated caller was admitted" : "an unauthenticated caller was not admitted");
    close(caller->fd);
}

/* A whole flood arrives in no time. */
static void rush(void)
{
    while (caller_count < FLOOD)
        add_caller();
    settle();
    require(accepted_count == ACCEPTS_AT_ONCE, "the room accepts a limited number of connections at once");
    pass_time(10);
    require(accepted_count > ACCEPTS_AT_ONCE && accepted_count < FLOOD, "the room accepts connections at a limited rate");
    pass_time(1000);
    require(accepted_count == FLOOD, "the room accepts the connections that have waited");
    reached("a rush");
}

void run_case(void)
{
    const int is_flood = one_in(150);
    const size_t wanted = is_flood ? FLOOD : 1 + below(FEW);
    caller_count = accepted_count = 0;
    if (is_flood && flood_count++ % 2 == 0)
        rush();
    while (caller_count < wanted) {
        add_caller();
        for (size_t left = below(is_flood ? 2 : 6); left > 0; left--)
            act_unauthenticated(&callers[below(caller_count)]);
        if (one_in(is_flood ? 40 : 2))
            pass_time((int64_t)below(is_flood ? 50 : 5000));
    }
    if (is_flood)
        reached("a flood");
    pass_time(STAY_MS);
    pass_time(STAY_MS);
    for (size_t at = 0; at < caller_count; at++)
        if (callers[at].fd >= 0)
            check_and_hang_up(&callers[at], is_flood);
    pass_time(STAY_MS);
    for (size_t at = 0; at < caller_count; at++)
        require(callers[at].server_fd < 0, "the server notices the end of each connection");
    require(!is_ticking, "an empty room does not wake the server");
}
