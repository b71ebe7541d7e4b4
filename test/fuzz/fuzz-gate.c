/* Fuzzes gate.c and waiting-room.c. This file plays etcd, and callers.c plays its callers. */
/* The gate is a program, so its steps are private. */
#include "gate.c"
#include <sys/mman.h>
#include "callers.h"
#include "fuzz.h"

enum { HANDSHAKE = 22 };

/* The caller for whom the gate connects to etcd next. */
static struct caller *admitted;

int __wrap_getsockname(int fd, struct sockaddr *address, socklen_t *)
{
    admitted = caller_at(fd);
    *(struct sockaddr_in *)address = (struct sockaddr_in){.sin_family = AF_INET};
    return 0;
}

int __wrap_socket(int, int type, int)
{
    int ends[2];
    require(admitted->sent >= RECORD_HEADER, "etcd gets no connection before its first message");
    require(socketpair(AF_UNIX, type, 0, ends) == 0, "descriptors do not leak");
    admitted->server_fd = ends[1];
    return ends[0];
}

int __wrap_connect(int, const struct sockaddr *, socklen_t) { return 0; }

size_t make_greeting(uint8_t *message, int is_member)
{
    const size_t length = is_member ? 300 + below(3) : below(2200);
    fill(message, RECORD_HEADER + length);
    message[0] = HANDSHAKE;
    message[RECORD_LENGTH] = (uint8_t)(length >> 8);
    message[RECORD_LENGTH + 1] = (uint8_t)length;
    return RECORD_HEADER + length;
}

int run_server(void) { return step(0) > 0; }

/* An unauthenticated caller gets etcd's part of the handshake, or an alert. */
void answer(struct caller *caller, int is_first)
{
    uint8_t record[200];
    const int is_alert = !caller->is_member && one_in(3);
    if (!is_first)
        return;
    fill(record, sizeof record);
    record[0] = caller->is_member || is_alert ? ENCRYPTED : HANDSHAKE;
    send(caller->server_fd, record, is_alert ? 24 : sizeof record, MSG_NOSIGNAL);
}

void set_up(void)
{
    expected_file = memfd_create("expected", 0);
    require(watch_room() == 0 && room_listen(open_listener()) == 0, "the gate can wait for its port");
}
