/*
 * Stands between a listening socket and a server that has no limits of its own: etcd (gate.c) or tgtd (portal.c).
 *
 * A new connection is a guest until it has proved who it is. A guest waits here until it has sent its greeting, the first
 * message, and until it is admitted. So the number of admissions bounds what unauthenticated callers cost the server, and the size of the room
 * bounds memory. The admission of a guest that proves who it is does not count. The room also accepts only a limited number of
 * connections per second. The others wait in the kernel's backlog.
 *
 * Admission is round-robin: the address whose last admission is longest ago is next. An address does not tell a host from its containers, so the
 * kinds of one address are admitted in the same way. Guests are of one kind if their greetings have the same length.
 * If the room is full, the oldest guest of the address with the most guests leaves.
 * src/lib/waiting-room.ts does the same for the ports of the plugin itself.
 */
#include <stddef.h>
#include <stdint.h>

#pragma GCC visibility push(hidden)

/* The room looks at no more than this of a connection. */
enum { GREETING_BYTES = 2048 };

struct greeting {
    int is_complete;
    size_t length;
    /* It looks like that of a host of the cluster. Such guests have admissions of their own, and more of them. */
    int is_expected;
};

/* The user of the room defines this. */
struct greeting read_greeting(const uint8_t *received, size_t length);

/* Returns a descriptor that is readable when room_next has work. */
int room_open(void);
/* True if the room itself waits with this epoll. */
int room_owns(int epoll);
/* The room accepts the connections of this socket until it is closed. Returns -1 after an error. */
int room_listen(int listener);
/* Returns the non-blocking connection that is admitted next, or -1. The caller closes it. The room shuts it down when its time is over. */
int room_next(void);
/* The guest has proved who it is. Returns the length of its greeting; 0 if it is no guest. */
size_t room_trust(int fd);
/* Lets the time of the guest begin again. */
void room_extend(int fd);
/* Call it when a connection is closed. */
void room_forget(int fd);

#pragma GCC visibility pop
