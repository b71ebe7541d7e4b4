/* Fuzzes portal.c and waiting-room.c. This file plays tgtd, and callers.c plays its callers. */
#define _GNU_SOURCE
#include <netinet/in.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
#include "callers.h"
#include "fuzz.h"
#include "login.h"

enum { LOGIN_BYTES = 4096 };

void openebs_logged_in(int fd);

static int listener, events;

/* The listener is a socket of TCP, and no other descriptor listens. */
int __wrap_getsockopt(int fd, int, int option, int *value, socklen_t *)
{
    *value = option == SO_DOMAIN ? AF_INET : fd == listener;
    return 0;
}

size_t make_greeting(uint8_t *message, int is_member)
{
    static const char name[] = "InitiatorName=iqn.member";
    const size_t length = sizeof name + below(is_member ? 500 : 2200);
    fill(message, HEADER_BYTES + length);
    message[0] = LOGIN_REQUEST;
    set_data_length(message, length);
    if (is_member || one_in(4))
        memcpy(message + HEADER_BYTES + below(length - sizeof name + 1), name, sizeof name);
    return HEADER_BYTES + length;
}

int run_server(void)
{
    struct epoll_event event;
    struct sockaddr_storage from;
    socklen_t length = sizeof from;
    if (epoll_wait(events, &event, 1, 0) < 1)
        return 0;
    const int fd = accept(listener, (struct sockaddr *)&from, &length);
    if (fd >= 0) {
        require(caller_at(fd)->sent >= HEADER_BYTES, "tgtd gets no connection before its first message");
        caller_at(fd)->server_fd = fd;
    }
    return 1;
}

void answer(struct caller *caller, int is_first)
{
    require(caller->is_member || caller->arrived <= LOGIN_BYTES, "tgtd reads no more from an unauthenticated caller than a login needs");
    if (!caller->is_member || !is_first)
        return;
    openebs_logged_in(caller->server_fd);
    send(caller->server_fd, "welcome", 7, MSG_NOSIGNAL);
}

void set_up(void)
{
    static const char spec[] = "port 3260\nadmit iqn.member account secret\n";
    struct epoll_event event = {.events = EPOLLIN};
    require(write(file_in_memory("OPENEBS_SPEC"), spec, strlen(spec)) > 0, "the fuzzer can write the spec");
    listener = open_listener();
    events = epoll_create1(0);
    require(epoll_ctl(events, EPOLL_CTL_ADD, listener, &event) == 0, "tgtd can wait for its portal");
}
