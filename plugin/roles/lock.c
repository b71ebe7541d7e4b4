/*
 * Preloaded into qemu-storage-daemon so that an RBD image has one writer, whatever any host believes.
 *
 * By default, clients of Ceph hand the exclusive lock to each other, and a client whose lock was broken may write again after an hour.
 * Both lose data. So each QEMU takes the lock when it opens the image, and never hands it over. Before that, it writes a MARK into an
 * extended attribute of the image's header: the epoch of its attachment (OPENEBS_EPOCH), and its own address.
 *
 * INVARIANTS
 * - A mark replaces the previous one with an atomic comparison, and never one of a later epoch.
 * - The previous writer has closed the image, or is on the blocklist for ten years. Who has the lock meanwhile does not matter.
 * - A writer of the same epoch is cut off only if it does not answer: it is a killed QEMU, or this host before it lost power.
 * - Each step names a client that was read before the mark. So a host that is suspended between two steps cannot hit its successor.
 * - A process that opens the image again (reopen.c) goes on only if its former client still has the mark and the lock.
 * - QEMU never changes the size of the image. It would shrink it without a question.
 */
#define _GNU_SOURCE
#include <endian.h>
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include "preload.h"

/* RbdInitiator.pm knows these exit codes. */
enum { FENCED = 70, IN_USE = 71, LATER_EPOCH = 72, MISSING = 73, FAILED = 74, LOCKED = 75 };
enum { BLOCKLIST_SECONDS = 315360000, PING_MS = 3000, WATCH_SECONDS = 5, SILENCE_MS = 15000, TEXT_BYTES = 256 };
/* From librados.h and librbd.h. */
enum { CMPXATTR_OP_EQ = 1, LOCK_MODE_EXCLUSIVE = 0, EBLOCKLISTED = ESHUTDOWN };
#define LOCK_NAME "rbd_lock"
#define MARK_ATTRIBUTE "openebs.writer"
/* Commit 87e67408 has its mark here, with the same text. Its writers keep running through an upgrade. */
#define FORMER_ATTRIBUTE "openebs.claim"

/* The functions of Ceph's C interface. All its handles are pointers. */
#define RADOS_FUNCTIONS(F) \
    F(void *, rados_ioctx_get_cluster, void *) \
    F(uint64_t, rados_get_instance_id, void *) \
    F(int, rados_getaddrs, void *, char **) \
    F(int, rados_blocklist_add, void *, char *, uint32_t) \
    F(int, rados_wait_for_latest_osdmap, void *) \
    F(int, rados_getxattr, void *, const char *, const char *, char *, size_t) \
    F(void *, rados_create_write_op, void) \
    F(void, rados_write_op_assert_exists, void *) \
    F(void, rados_write_op_cmpxattr, void *, const char *, uint8_t, const char *, size_t) \
    F(void, rados_write_op_setxattr, void *, const char *, const char *, size_t) \
    F(int, rados_write_op_operate, void *, void *, const char *, time_t *, int) \
    F(void, rados_release_write_op, void *) \
    F(int, rados_notify2, void *, const char *, const char *, int, uint64_t, char **, size_t *) \
    F(void, rados_buffer_free, char *) \
    F(ssize_t, rados_list_lockers, void *, const char *, const char *, int *, char *, size_t *, char *, size_t *, char *, size_t *, char *, size_t *) \
    F(int, rados_break_lock, void *, const char *, const char *, const char *, const char *)
#define RBD_FUNCTIONS(F) \
    F(int, rbd_open, void *, const char *, void **, const char *) \
    F(int, rbd_close, void *) \
    F(int, rbd_get_id, void *, char *, size_t) \
    F(int, rbd_get_size, void *, uint64_t *) \
    F(int, rbd_metadata_get, void *, const char *, char *, size_t *) \
    F(int, rbd_lock_acquire, void *, int)
#define DECLARE(result, name, ...) result (*name)(__VA_ARGS__);
#define FIND(result, name, ...) ceph.name = symbol(library, #name);

static struct { RADOS_FUNCTIONS(DECLARE) RBD_FUNCTIONS(DECLARE) } ceph;

struct client {
    uint64_t id; /* 0: there is none */
    char address[TEXT_BYTES / 2];
};

/* As text: "VOLUME EPOCH ID ADDRESS", or only "VOLUME EPOCH" after the writer has closed the image. */
struct mark {
    char volume[TEXT_BYTES / 4];
    uint64_t epoch;
    struct client client;
    char text[TEXT_BYTES];
};

/* Each client has its own, because that of a client which reopen.c has replaced may wait for ever. */
struct watch {
    void *pool;
    struct mark mark;
    /* Keeps `watch_mark` from a pool that QEMU has closed. */
    pthread_mutex_t closing;
    _Atomic int has_ended;
};

static void *pool, *cluster, *opening;
static char header[TEXT_BYTES];
static struct mark own;
/* The text of `own` without its client. */
static char released[TEXT_BYTES];
static int has_mark;
/* Of the client that has opened the image last; NULL until the first one has. */
static struct watch *watch;

/* QEMU loads librbd together with a module, where RTLD_NEXT does not find it. */
static void find_real_functions(void)
{
    void *library = dlopen("librados.so.2", RTLD_NOW);
    RADOS_FUNCTIONS(FIND)
    library = dlopen("librbd.so.1", RTLD_NOW);
    RBD_FUNCTIONS(FIND)
}

static int replace_mark(const char *attribute, const char *before, const char *after)
{
    void *operation = ceph.rados_create_write_op();
    ceph.rados_write_op_assert_exists(operation);
    ceph.rados_write_op_cmpxattr(operation, attribute, CMPXATTR_OP_EQ, before, strlen(before));
    ceph.rados_write_op_setxattr(operation, attribute, after, strlen(after));
    const int result = ceph.rados_write_op_operate(operation, pool, header, NULL, 0);
    ceph.rados_release_write_op(operation);
    return result;
}

/* Spares this client the blocklist, whose entries all daemons of Ceph keep. Call it only when no write is in progress. */
static void release_mark(void)
{
    if (has_mark)
        replace_mark(MARK_ATTRIBUTE, own.text, released);
    has_mark = 0;
}

/* For 30 s, each snapshot and removal would wait for a client that has ended without closing the image. */
static void give_up(int code)
{
    if (opening && ceph.rbd_close(opening) == 0)
        release_mark();
    _exit(code);
}

/* The role shows this line to the user. */
#define END(code, format, ...) (fprintf(stderr, "openebs: " format "\n", ##__VA_ARGS__), give_up(code))

static void require(int result, const char *action)
{
    if (result < 0)
        END(FAILED, "cannot %s: %s", action, strerror(-result));
}

static int read_mark(void *io, const char *attribute, struct mark *mark)
{
    memset(mark, 0, sizeof *mark);
    const int result = ceph.rados_getxattr(io, header, attribute, mark->text, sizeof mark->text - 1);
    sscanf(mark->text, "%63s %" SCNu64 " %" SCNu64 " %127s", mark->volume, &mark->epoch, &mark->client.id, mark->client.address);
    return result == -ENODATA ? 0 : result;
}

static uint64_t take_number(const char **at, size_t bytes)
{
    uint64_t number = 0;
    memcpy(&number, *at, bytes);
    *at += bytes;
    return le64toh(number);
}

/* Each client that has the image open acknowledges an empty notification. The reply lists them: ID, cookie, and a text. */
static int answers(const struct client *client)
{
    enum { ENTRY_BYTES = 8 + 8 + 4 };
    char *reply = NULL;
    size_t length = 0;
    int found = 0;
    const int result = ceph.rados_notify2(pool, header, NULL, 0, PING_MS, &reply, &length);
    require(result == -ETIMEDOUT ? 0 : result, "ask the other clients of the image");
    const char *at = reply;
    for (uint64_t count = length < 4 ? 0 : take_number(&at, 4); count > 0 && (size_t)(at - reply) + ENTRY_BYTES <= length; count--) {
        found |= take_number(&at, 8) == client->id;
        take_number(&at, 8);
        const uint64_t text_bytes = take_number(&at, 4);
        at += text_bytes;
    }
    ceph.rados_buffer_free(reply);
    return found;
}

/* Later requests of this client carry the new map, so no OSD serves them before it knows the entry. */
static void blocklist(struct client *client)
{
    require(ceph.rados_blocklist_add(cluster, client->address, BLOCKLIST_SECONDS),
            "blocklist the previous user of the image (the Ceph key needs mon 'profile rbd')");
    require(ceph.rados_wait_for_latest_osdmap(cluster), "get the new blocklist");
    fprintf(stderr, "blocklisted %s, the previous user of the image\n", client->address);
}

#define TAKEN_OVER "another Ceph client has taken the image over, or has blocklisted this one"

/* The kernel has cached what the former client has read. That is still true only if nobody else could write since. */
static uint64_t take_former_mark(struct mark *former, uint64_t lock_owner)
{
    if (lock_owner != former->client.id)
        END(FENCED, TAKEN_OVER);
    blocklist(&former->client);
    const int result = replace_mark(MARK_ATTRIBUTE, former->text, own.text);
    if (result == -ECANCELED)
        END(FENCED, TAKEN_OVER);
    require(result, "write to the header of the image");
    has_mark = 1;
    return former->client.id;
}

/* Puts this text in place of the mark of an earlier writer. Returns the client that it has cut off; 0: none. */
static uint64_t supersede(const char *attribute, const char *text)
{
    for (;;) {
        struct mark last;
        require(read_mark(pool, attribute, &last), "read the header of the image");
        /* Epochs begin again when another volume imports the image. */
        const int is_imported = strcmp(last.volume, own.volume) != 0;
        if ((is_imported || last.epoch >= own.epoch) && last.client.id != 0 && answers(&last.client))
            END(IN_USE, "the Ceph client at %s is using the volume: stop its containers on that host", last.client.address);
        if (!is_imported && last.epoch > own.epoch) {
            /* For the role, which passes it on to the plugin. */
            fprintf(stderr, "openebs-epoch=%" PRIu64 "\n", last.epoch);
            END(LATER_EPOCH, "another host has taken over the volume, with epoch %" PRIu64, last.epoch);
        }
        if (last.client.id != 0)
            blocklist(&last.client);
        const int result = replace_mark(attribute, last.text, text);
        if (result == -ECANCELED)
            continue;
        require(result, "write to the header of the image");
        return last.client.id;
    }
}

/* Returns the client that this has cut off; 0: none. */
static uint64_t take_mark(void)
{
    struct mark former;
    require(read_mark(pool, FORMER_ATTRIBUTE, &former), "read the header of the image");
    /* The epoch stays there, so that a host that is not upgraded yet cannot come back with an earlier one. */
    const uint64_t earlier = former.text[0] == '\0' ? 0 : supersede(FORMER_ATTRIBUTE, released);
    const uint64_t last = supersede(MARK_ATTRIBUTE, own.text);
    has_mark = 1;
    return last != 0 ? last : earlier;
}

struct lock {
    struct client owner;
    char name[TEXT_BYTES], cookie[TEXT_BYTES];
};

static void read_lock(struct lock *lock)
{
    char tag[TEXT_BYTES];
    size_t sizes[] = {sizeof tag, sizeof lock->name, sizeof lock->cookie, sizeof lock->owner.address};
    int is_exclusive;
    memset(lock, 0, sizeof *lock);
    const ssize_t count = ceph.rados_list_lockers(pool, header, LOCK_NAME, &is_exclusive, tag, &sizes[0], lock->name, &sizes[1],
                                                  lock->cookie, &sizes[2], lock->owner.address, &sizes[3]);
    require((int)count, "read the lock of the image");
    if (count > 0)
        sscanf(lock->name, "client.%" SCNu64, &lock->owner.id);
}

/* librbd would break a dead lock only after 30 s, and blocklist its owner only for an hour. An owner that answers is asked for the lock. */
static void break_dead_lock(struct lock *lock, uint64_t cut_off)
{
    if (lock->owner.id == 0)
        return;
    if (lock->owner.id != cut_off) {
        struct lock now;
        if (answers(&lock->owner))
            return;
        /* A program such as rbd may simply have ended. */
        read_lock(&now);
        if (now.owner.id != lock->owner.id)
            return;
        blocklist(&lock->owner);
    }
    const int result = ceph.rados_break_lock(pool, header, LOCK_NAME, lock->name, lock->cookie);
    require(result == -ENOENT ? 0 : result, "break the lock of the previous user of the image");
}

/* A blocklisted QEMU would keep its device, on which nothing works. After its end, the plugin replaces the device or removes it. */
static void *watch_mark(void *argument)
{
    struct watch *watched = argument;
    while (!watched->has_ended) {
        struct mark now;
        sleep(WATCH_SECONDS);
        pthread_mutex_lock(&watched->closing);
        const int result = watched->has_ended ? -ENOENT : read_mark(watched->pool, MARK_ATTRIBUTE, &now);
        /* The mark also tells it if somebody has cleared the blocklist. */
        const int is_lost = result == -EBLOCKLISTED || (result > 0 && strcmp(now.text, watched->mark.text) != 0);
        if (is_lost && !watched->has_ended) {
            fprintf(stderr, "openebs: " TAKEN_OVER "\n");
            _exit(FENCED);
        }
        pthread_mutex_unlock(&watched->closing);
    }
    return NULL;
}

static void start_watch(void)
{
    watch = malloc(sizeof *watch);
    require(watch ? 0 : -ENOMEM, "start a thread");
    *watch = (struct watch){.pool = pool, .mark = own, .closing = PTHREAD_MUTEX_INITIALIZER};
    require(-start_thread(watch_mark, watch), "start a thread");
}

static void describe_own_mark(void *image)
{
    const char *volume = getenv("OPENEBS_VOLUME"), *epoch = getenv("OPENEBS_EPOCH");
    char id[TEXT_BYTES / 2], *address;
    if (!volume || !epoch)
        END(FAILED, "the volume or its epoch is not set");
    require(ceph.rbd_get_id(image, id, sizeof id), "use an image of format 1");
    require(ceph.rados_getaddrs(cluster, &address), "find the address of this client");
    snprintf(header, sizeof header, "rbd_header.%s", id);
    snprintf(own.volume, sizeof own.volume, "%s", volume);
    own.epoch = strtoull(epoch, NULL, 10);
    own.client.id = ceph.rados_get_instance_id(cluster);
    snprintf(own.client.address, sizeof own.client.address, "%s", address);
    snprintf(own.text, sizeof own.text, "%s %" PRIu64 " %" PRIu64 " %s", volume, own.epoch, own.client.id, address);
    snprintf(released, sizeof released, "%s %" PRIu64, volume, own.epoch);
    free(address);
}

/* Such an image is a mixture of two times (src/dataplane/pools/ceph/rollback.ts). No record says so after the loss of that host. */
static void reject_unfinished_rollback(void *image)
{
    char value[TEXT_BYTES];
    const int result = ceph.rbd_metadata_get(image, "openebs.rollback", value, &(size_t){sizeof value});
    if (result == -ENOENT)
        return;
    require(result, "read the metadata of the image");
    END(FAILED, "the volume is in the middle of a rollback: wait for its end, or repeat it (docker openebs snapshot rollback)");
}

int rbd_open(void *io, const char *name, void **image, const char *snapshot)
{
    struct lock lock;
    if (watch)
        watch->has_ended = 1;
    else
        find_real_functions();
    opening = NULL;
    has_mark = 0;
    int result = ceph.rbd_open(io, name, image, snapshot);
    if (result == -ENOENT)
        END(MISSING, "the RBD image %s does not exist: restore it (see rbd trash ls), or remove the volume", name);
    require(result, "open the RBD image");
    opening = *image;
    pool = io;
    cluster = ceph.rados_ioctx_get_cluster(io);
    reject_unfinished_rollback(*image);
    describe_own_mark(*image);
    read_lock(&lock);
    break_dead_lock(&lock, watch ? take_former_mark(&watch->mark, lock.owner.id) : take_mark());
    result = ceph.rbd_lock_acquire(*image, LOCK_MODE_EXCLUSIVE);
    if (result == -EROFS)
        END(LOCKED, "the Ceph client at %s keeps the lock of the RBD image %s: stop that client", lock.owner.address, name);
    if (result == -EINVAL)
        END(FAILED, "the RBD image %s cannot be locked: enable its feature exclusive-lock (rbd feature enable)", name);
    require(result, "lock the RBD image");
    start_watch();
    return 0;
}

int rbd_close(void *image)
{
    const int result = ceph.rbd_close(image);
    pthread_mutex_lock(&watch->closing);
    watch->has_ended = 1;
    if (result == 0)
        release_mark();
    pthread_mutex_unlock(&watch->closing);
    return result;
}

/* The store extends the image. QEMU only learns the new size here. */
int rbd_resize(void *image, uint64_t bytes)
{
    uint64_t actual;
    const int result = ceph.rbd_get_size(image, &actual);
    return result < 0 ? result : bytes > actual ? -ENOSPC : 0;
}

/* The kernel's pauses between two attempts grow to two minutes. A new connection finds Ceph within seconds after the network is back. */
int connect(int fd, const struct sockaddr *address, socklen_t length)
{
    int (*real_connect)(int, const struct sockaddr *, socklen_t) = symbol(RTLD_NEXT, "connect");
    const int ms = SILENCE_MS;
    if (address->sa_family == AF_INET || address->sa_family == AF_INET6)
        setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &ms, sizeof ms);
    return real_connect(fd, address, length);
}
