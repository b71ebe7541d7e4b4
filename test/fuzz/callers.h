/*
 * The callers of a port with a waiting room (waiting-room.c), for fuzz-portal.c and fuzz-gate.c. callers.c defines run_case.
 * Connections are pairs of Unix sockets, which deliver at once, so that a run does not depend on the kernel's timing.
 */
#include <stddef.h>
#include <stdint.h>

enum { MAX_BYTES = 6000 };

struct caller {
    /* It can prove who it is. Every other caller is unauthenticated. */
    int is_member;
    uint8_t message[MAX_BYTES];
    size_t length;
    /* How much of the message the caller has sent, and how much the server has read. */
    size_t sent, arrived;
    /* The caller's end of the connection, and that of tgtd or etcd; -1: there is none. */
    int fd, server_fd;
};

/* The fuzzer defines these three. */
/* Writes a valid first message, and returns its length. */
size_t make_greeting(uint8_t *message, int is_member);
/* Lets the code under test do what it can do at once. Returns false if there was nothing. */
int run_server(void);
/* The server has read more of the message. It answers a member with proof that it trusts him. */
void answer(struct caller *caller, int is_first);

/* Returns what stands in for the listening socket. */
int open_listener(void);
/* Returns the caller of a connection that the room has accepted. */
struct caller *caller_at(int fd);
