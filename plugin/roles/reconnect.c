/*
 * Preloaded into qemu-storage-daemon so that a volume works again within seconds after its network is back.
 *
 * libiscsi reconnects for ever after it has lost its target, but with long pauses, and not in all cases. This library changes
 * that by replacing three functions (libiscsi 1.20, lib/connect.c and lib/socket.c; QEMU 10.0, block/iscsi.c):
 *
 * 1. connect: if it fails at once, for example without a route, libiscsi never retries. So this reports the connection as in
 *    progress. libiscsi then finds the socket closed, and retries. The library also shortens the timeouts of the kernel, which
 *    grow up to two minutes: 3 s for a host that does not answer, 10 s for one that does not answer the login.
 * 2. time: libiscsi pauses for up to 30 s between two attempts. So this clock runs ten times as fast. The only other users of
 *    time(2) in the daemon are disk formats that it does not open.
 * 3. iscsi_get_nops_in_flight: QEMU sends a ping every 5 s, and reconnects if more than three have no answer. Each ping counts
 *    twice here, so this takes 10 to 15 s instead of 20 to 25. After the login, only pings decide, not the kernel's timeout of
 *    10 s: a target that waits for its disk may accept no data for longer.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <time.h>
#include "preload.h"

enum { CLOCK_RATE = 10, PING_WEIGHT = 2, MORE_SYNS = 1, LOGIN_MS = 10000 };

struct iscsi_context;

static int (*real_connect)(int, const struct sockaddr *, socklen_t);
static int (*real_nops_in_flight)(struct iscsi_context *);
static int (*is_logged_in)(struct iscsi_context *);
static int (*descriptor_of)(struct iscsi_context *);

__attribute__((constructor)) static void find_real_functions(void)
{
    real_connect = (int (*)(int, const struct sockaddr *, socklen_t))symbol(RTLD_NEXT, "connect");
    real_nops_in_flight = (int (*)(struct iscsi_context *))libiscsi_symbol("iscsi_get_nops_in_flight");
    is_logged_in = (int (*)(struct iscsi_context *))libiscsi_symbol("iscsi_is_logged_in");
    descriptor_of = (int (*)(struct iscsi_context *))libiscsi_symbol("iscsi_get_fd");
}

static void set_tcp(int fd, int option, int value) { setsockopt(fd, IPPROTO_TCP, option, &value, sizeof value); }

int connect(int fd, const struct sockaddr *address, socklen_t length)
{
    const int is_tcp = address->sa_family == AF_INET || address->sa_family == AF_INET6;
    if (is_tcp) {
        set_tcp(fd, TCP_SYNCNT, MORE_SYNS);
        set_tcp(fd, TCP_USER_TIMEOUT, LOGIN_MS);
    }
    const int result = real_connect(fd, address, length);
    if (result < 0 && is_tcp)
        errno = EINPROGRESS;
    return result;
}

time_t time(time_t *result)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    const time_t fast = now.tv_sec * CLOCK_RATE + now.tv_nsec / (1000000000 / CLOCK_RATE);
    if (result)
        *result = fast;
    return fast;
}

/* QEMU calls this before each ping. */
int iscsi_get_nops_in_flight(struct iscsi_context *iscsi)
{
    if (is_logged_in(iscsi))
        set_tcp(descriptor_of(iscsi), TCP_USER_TIMEOUT, 0);
    return real_nops_in_flight(iscsi) * PING_WEIGHT;
}
