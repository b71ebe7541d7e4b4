/* See waiting-room.h. src/GUARDS.md has these numbers. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>
#include "waiting-room.h"

enum { MAX_GUESTS = 512, STAY_MS = 15000, ADMISSIONS_AT_ONCE = 64, ADMISSIONS_PER_SECOND = 5, EXPECTED_ADMISSIONS_PER_SECOND = 50 };
enum { TICK_NS = 100000000, LOGIN_NS = 2000000000, SLOTS = 8192 };
/* Each piece of a greeting wakes the server. */
enum { GREETING_PIECES = 16 };
/* Even a connection that sends nothing costs an accept and a close. A tick must not bring more than ACCEPTS_AT_ONCE. */
enum { ACCEPTS_AT_ONCE = 512, ACCEPTS_PER_SECOND = 4000 };
/* The server does its own work between two steps. */
enum { EVENTS_PER_STEP = 32, ACCEPTS_PER_STEP = 8 };

enum state { SILENT, WAITING, ADMITTED };

struct guest {
    int fd;
    enum state state;
    uint32_t address_hash;
    struct greeting greeting;
    int pieces;
    /* Random: unauthenticated callers must not be able to win a tie. */
    uint32_t lot;
    int64_t since;
};

/* The first guest_count are in use, in no order. */
static struct guest guests[MAX_GUESTS];
static int guest_count;
/* These three are hash tables without keys: unauthenticated callers cannot make them grow. */
static int guests_of_address[SLOTS];
/* The time of the last admission. 0: there was none, or a guest has proved who it is since then. */
static int64_t last_admission_of_address[SLOTS], last_admission_of_kind[SLOTS];
/* By is_expected. */
static double admissions_left[2] = {ADMISSIONS_AT_ONCE, ADMISSIONS_AT_ONCE};
static double accepts = ACCEPTS_AT_ONCE;
static int64_t refilled_at;
static int events = -1, timer = -1, is_ticking;
/* The listeners have an epoll of their own, so that one call pauses all. The room does not learn when one is closed. */
static int listeners = -1, is_paused;
/* Unauthenticated callers must not be able to choose their slots. */
static uint32_t seed;

/* In nanoseconds, so that no two guests have the same time. */
static int64_t now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * (int64_t)1000000000 + time.tv_nsec;
}

static uint32_t mix(uint32_t hash, const void *data, size_t length)
{
    for (size_t at = 0; at < length; at++) {
        hash = (hash ^ ((const uint8_t *)data)[at]) * 0x9e3779b1u;
        hash ^= hash >> 15;
    }
    return hash;
}

static uint32_t hash_of(const struct sockaddr_storage *from)
{
    if (from->ss_family == AF_INET6)
        return mix(seed, &((const struct sockaddr_in6 *)from)->sin6_addr, sizeof(struct in6_addr));
    return mix(seed, &((const struct sockaddr_in *)from)->sin_addr, sizeof(struct in_addr));
}

static int *count_of(const struct guest *guest) { return &guests_of_address[guest->address_hash % SLOTS]; }

/* Expected guests have admissions of their own, so other guests from their address do not count. */
static int64_t *address_admission(const struct guest *guest)
{
    return &last_admission_of_address[(guest->address_hash + (uint32_t)guest->greeting.is_expected) % SLOTS];
}

static int64_t *kind_admission(const struct guest *guest)
{
    const uint32_t variant = (uint32_t)(2 * guest->greeting.length) + (uint32_t)guest->greeting.is_expected;
    return &last_admission_of_kind[(guest->address_hash + variant) % SLOTS];
}

static void note_admission(const struct guest *guest, int64_t time) { *address_admission(guest) = *kind_admission(guest) = time; }

static int comes_before(const struct guest *one, const struct guest *other)
{
    if (*address_admission(one) != *address_admission(other))
        return *address_admission(one) < *address_admission(other);
    if (*kind_admission(one) != *kind_admission(other))
        return *kind_admission(one) < *kind_admission(other);
    return one->lot < other->lot;
}

/* Starts the ticks with one after this time; 0 stops them. An empty room has none. */
static void tick_in(long nanoseconds)
{
    const struct itimerspec times = {.it_value.tv_nsec = nanoseconds, .it_interval.tv_nsec = TICK_NS};
    timerfd_settime(timer, 0, &times, NULL);
    is_ticking = nanoseconds > 0;
}

static struct guest *find(int fd)
{
    for (int at = 0; at < guest_count; at++)
        if (guests[at].fd == fd)
            return &guests[at];
    return NULL;
}

/* The last guest takes its place. */
static void strike(struct guest *guest)
{
    *count_of(guest) -= 1;
    *guest = guests[--guest_count];
}

static void send_away(struct guest *guest)
{
    const struct guest gone = *guest;
    strike(guest);
    if (gone.state == ADMITTED)
        shutdown(gone.fd, SHUT_RDWR);
    else
        close(gone.fd);
}

/* A guest in the middle of its login counts as younger. */
static int64_t counted_since(const struct guest *guest) { return guest->since + (guest->state == ADMITTED ? LOGIN_NS : 0); }

static void make_room(void)
{
    const int64_t time = now();
    struct guest *leaving = &guests[0];
    int most = -1;
    for (struct guest *guest = guests; guest < guests + guest_count; guest++) {
        const int crowd = counted_since(guest) > time ? 0 : *count_of(guest);
        if (crowd > most || (crowd == most && counted_since(guest) < counted_since(leaving))) {
            leaving = guest;
            most = crowd;
        }
    }
    send_away(leaving);
}

static void hear(struct guest *guest)
{
    uint8_t received[GREETING_BYTES];
    const ssize_t length = recv(guest->fd, received, sizeof received, MSG_PEEK);
    if (length <= 0)
        return;
    const struct greeting greeting = read_greeting(received, (size_t)length);
    if (!greeting.is_complete) {
        if (++guest->pieces >= GREETING_PIECES)
            send_away(guest);
        return;
    }
    guest->greeting = greeting;
    guest->state = WAITING;
    /* What else it sends stays in the kernel, and must not wake this process. */
    struct epoll_event event = {.events = EPOLLRDHUP, .data.fd = guest->fd};
    epoll_ctl(events, EPOLL_CTL_MOD, guest->fd, &event);
}

static void receive_guests(int listener)
{
    for (int left = ACCEPTS_PER_STEP; left > 0 && accepts >= 1; left--) {
        struct sockaddr_storage from;
        socklen_t length = sizeof from;
        const int fd = accept4(listener, (struct sockaddr *)&from, &length, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0)
            return;
        accepts -= 1;
        if (guest_count == MAX_GUESTS)
            make_room();
        struct guest *guest = &guests[guest_count++];
        *guest = (struct guest){.fd = fd, .state = SILENT, .address_hash = hash_of(&from), .since = now()};
        guest->lot = mix(seed, &guest->since, sizeof guest->since);
        *count_of(guest) += 1;
        struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP | EPOLLET, .data.fd = fd};
        epoll_ctl(events, EPOLL_CTL_ADD, fd, &event);
        hear(guest);
    }
}

static void serve_listeners(void)
{
    struct epoll_event ready;
    /* The kernel returns the listeners round-robin. */
    if (epoll_wait(listeners, &ready, 1, 0) == 1)
        receive_guests(ready.data.fd);
}

/* Meanwhile new connections wait in the kernel's backlog, and do not wake this process. */
static void pause_listeners(int is_wanted)
{
    struct epoll_event event = {.events = is_wanted ? 0 : EPOLLIN, .data.fd = listeners};
    if (is_paused != is_wanted)
        epoll_ctl(events, EPOLL_CTL_MOD, listeners, &event);
    is_paused = is_wanted;
}

static void add_admissions(int is_expected, double more)
{
    const double left = admissions_left[is_expected] + more;
    admissions_left[is_expected] = left > ADMISSIONS_AT_ONCE ? ADMISSIONS_AT_ONCE : left;
}

static void refill(void)
{
    const int64_t time = now();
    const double seconds = (double)(time - refilled_at) / 1e9;
    refilled_at = time;
    add_admissions(0, seconds * ADMISSIONS_PER_SECOND);
    add_admissions(1, seconds * EXPECTED_ADMISSIONS_PER_SECOND);
    accepts += seconds * ACCEPTS_PER_SECOND;
    if (accepts > ACCEPTS_AT_ONCE)
        accepts = ACCEPTS_AT_ONCE;
}

static void end_overdue(void)
{
    uint64_t ticks;
    if (read(timer, &ticks, sizeof ticks) < 0)
        return;
    const int64_t limit = now() - STAY_MS * (int64_t)1000000;
    for (int at = guest_count - 1; at >= 0; at--)
        if (guests[at].since < limit)
            send_away(&guests[at]);
}

static struct guest *next_guest(void)
{
    struct guest *best = NULL;
    for (struct guest *guest = guests; guest < guests + guest_count; guest++) {
        if (guest->state != WAITING || admissions_left[guest->greeting.is_expected] < 1)
            continue;
        if (!best || comes_before(guest, best))
            best = guest;
    }
    return best;
}

static void handle_events(void)
{
    struct epoll_event ready[EVENTS_PER_STEP];
    const int count = epoll_wait(events, ready, EVENTS_PER_STEP, 0);
    /* Guests first: a new guest can get the descriptor of one that has left. */
    for (int at = 0; at < count; at++) {
        struct guest *guest = find(ready[at].data.fd);
        if (guest && ready[at].events != EPOLLIN)
            send_away(guest);
        else if (guest)
            hear(guest);
    }
    for (int at = 0; at < count; at++) {
        if (ready[at].data.fd == timer)
            end_overdue();
        else if (ready[at].data.fd == listeners)
            serve_listeners();
    }
}

static int add_input(int epoll, int fd)
{
    struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
    return epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event);
}

int room_owns(int epoll) { return epoll == events || epoll == listeners; }

int room_open(void)
{
    if (events >= 0)
        return events;
    events = epoll_create1(EPOLL_CLOEXEC);
    timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    listeners = epoll_create1(EPOLL_CLOEXEC);
    if (add_input(events, timer) < 0 || add_input(events, listeners) < 0 || getrandom(&seed, sizeof seed, 0) < 0) {
        perror("cannot wait for connections");
        _exit(1);
    }
    return events;
}

int room_listen(int listener)
{
    fcntl(listener, F_SETFL, fcntl(listener, F_GETFL) | O_NONBLOCK);
    return add_input(listeners, listener);
}

int room_next(void)
{
    refill();
    handle_events();
    pause_listeners(accepts < 1);
    struct guest *guest = next_guest();
    if (!guest) {
        const int needs_ticks = guest_count > 0 || is_paused;
        if (is_ticking != needs_ticks)
            tick_in(needs_ticks ? TICK_NS : 0);
        return -1;
    }
    admissions_left[guest->greeting.is_expected] -= 1;
    guest->state = ADMITTED;
    guest->since = now();
    note_admission(guest, guest->since);
    epoll_ctl(events, EPOLL_CTL_DEL, guest->fd, NULL);
    /* Another one may be admitted too. */
    tick_in(1);
    return guest->fd;
}

size_t room_trust(int fd)
{
    struct guest *guest = find(fd);
    if (!guest)
        return 0;
    const struct greeting greeting = guest->greeting;
    note_admission(guest, 0);
    strike(guest);
    add_admissions(greeting.is_expected, 1);
    tick_in(1);
    return greeting.length;
}

void room_extend(int fd)
{
    struct guest *guest = find(fd);
    if (guest)
        guest->since = now();
}

void room_forget(int fd)
{
    struct guest *guest = find(fd);
    if (guest)
        strike(guest);
}
