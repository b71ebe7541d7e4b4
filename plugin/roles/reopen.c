/*
 * Preloaded into qemu-storage-daemon, before lock.c, so that a mounted volume follows monitors that have new addresses.
 *
 * A client of Ceph learns of new monitors only from one that it knows, and nothing else can tell it. So it waits for ever if all of them
 * change while it is not connected. Then this library connects a second client to the addresses in the file OPENEBS_MONITORS
 * (RbdInitiator.pm), opens the image again, and repeats the requests that wait. QEMU notices only the delay.
 *
 * INVARIANTS
 * - A client that reaches a monitor is never replaced.
 * - lock.c blocklists the former client before the new one gets a request. It ends QEMU if anybody else has had the image meanwhile.
 * - Only the current client completes a request. The former one cannot be closed, and may still answer: so each read has its own buffer.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <sys/uio.h>
#include <time.h>
#include "preload.h"

enum { POLL_SECONDS = 1, SILENT_SECONDS = 10, NAME_BYTES = 256, SETTING_BYTES = 16384 };

typedef void (*callback)(void *completion, void *argument);

#define RADOS_FUNCTIONS(F) \
    F(int, rados_create, void **, const char *) \
    F(int, rados_conf_read_file, void *, const char *) \
    F(int, rados_conf_get, void *, const char *, char *, size_t) \
    F(int, rados_conf_set, void *, const char *, const char *) \
    F(int, rados_connect, void *) \
    F(void, rados_shutdown, void *) \
    F(int, rados_wait_for_latest_osdmap, void *) \
    F(void *, rados_ioctx_get_cluster, void *) \
    F(int64_t, rados_ioctx_get_id, void *) \
    F(int, rados_ioctx_create2, void *, int64_t, void **) \
    F(int, rados_ioctx_get_namespace, void *, char *, unsigned) \
    F(void, rados_ioctx_set_namespace, void *, const char *)
#define RBD_FUNCTIONS(F) \
    F(int, rbd_aio_create_completion, void *, callback, void **) \
    F(ssize_t, rbd_aio_get_return_value, void *) \
    F(void, rbd_aio_release, void *) \
    F(int, rbd_aio_read, void *, uint64_t, size_t, char *, void *) \
    F(int, rbd_aio_writev, void *, const struct iovec *, int, uint64_t, void *) \
    F(int, rbd_aio_write_zeroes, void *, uint64_t, size_t, void *, int, int) \
    F(int, rbd_aio_discard, void *, uint64_t, uint64_t, void *) \
    F(int, rbd_aio_flush, void *, void *) \
    F(int, rbd_get_size, void *, uint64_t *) \
    F(int, rbd_get_features, void *, uint64_t *) \
    F(int, rbd_get_flags, void *, uint64_t *) \
    F(int, rbd_stat, void *, void *, size_t) \
    F(int, rbd_diff_iterate2, void *, const char *, uint64_t, uint64_t, uint8_t, uint8_t, void *, void *)
/* Those of lock.c. */
#define LOCK_FUNCTIONS(F) \
    F(int, rbd_open, void *, const char *, void **, const char *) \
    F(int, rbd_close, void *) \
    F(int, rbd_resize, void *, uint64_t)
#define DECLARE(result, name, ...) result (*name)(__VA_ARGS__);
#define FIND(result, name, ...) ceph.name = symbol(library, #name);

static struct { RADOS_FUNCTIONS(DECLARE) RBD_FUNCTIONS(DECLARE) LOCK_FUNCTIONS(DECLARE) } ceph;

/* What QEMU has as a completion of librbd. */
struct request {
    TAILQ_ENTRY(request) link;
    callback done;
    void *argument;
    enum { READ, WRITE, WRITE_ZEROES, DISCARD, FLUSH } kind;
    uint64_t offset, bytes;
    const struct iovec *parts;
    int part_count, zero_flags, operation_flags;
    ssize_t result;
};

/* A request, as one client has got it. */
struct attempt {
    struct request *request;
    void *image;
    char data[]; /* of a read */
};

/* Guards `waiting` and `serving`. */
static pthread_mutex_t requests = PTHREAD_MUTEX_INITIALIZER;
static TAILQ_HEAD(, request) waiting = TAILQ_HEAD_INITIALIZER(waiting);
/* The image that gets the requests; NULL while the client is being replaced. */
static void *serving;

/* Keeps QEMU from closing a client that `follow_monitors` uses. */
static pthread_mutex_t following = PTHREAD_MUTEX_INITIALIZER;
static void *pool, *_Atomic image;
static char image_name[NAME_BYTES];

/* A request that is lost would wait for ever. */
static void require(int is_done, const char *action)
{
    if (is_done)
        return;
    fprintf(stderr, "openebs: cannot %s\n", action);
    _exit(EXIT_FAILURE);
}

static void copy_to_parts(const struct request *request, const char *data, size_t bytes)
{
    for (int index = 0; index < request->part_count && bytes > 0; index++) {
        const struct iovec *part = &request->parts[index];
        const size_t length = part->iov_len < bytes ? part->iov_len : bytes;
        memcpy(part->iov_base, data, length);
        data += length;
        bytes -= length;
    }
}

static void end_attempt(void *completion, void *argument)
{
    struct attempt *attempt = argument;
    struct request *request = attempt->request;
    const ssize_t result = ceph.rbd_aio_get_return_value(completion);
    ceph.rbd_aio_release(completion);
    pthread_mutex_lock(&requests);
    const int counts = attempt->image == serving;
    if (counts)
        TAILQ_REMOVE(&waiting, request, link);
    pthread_mutex_unlock(&requests);
    if (counts) {
        if (request->kind == READ && result > 0)
            copy_to_parts(request, attempt->data, (size_t)result);
        request->result = result;
        request->done(request, request->argument);
    }
    free(attempt);
}

static int send_to_ceph(const struct request *request, char *data, void *completion)
{
    switch (request->kind) {
    case READ:
        return ceph.rbd_aio_read(serving, request->offset, request->bytes, data, completion);
    case WRITE:
        return ceph.rbd_aio_writev(serving, request->parts, request->part_count, request->offset, completion);
    case WRITE_ZEROES:
        return ceph.rbd_aio_write_zeroes(serving, request->offset, request->bytes, completion, request->zero_flags, request->operation_flags);
    case DISCARD:
        return ceph.rbd_aio_discard(serving, request->offset, request->bytes, completion);
    default:
        return ceph.rbd_aio_flush(serving, completion);
    }
}

/* The caller holds `requests`. librbd only queues the request, and completes it in another thread. */
static void begin_attempt(struct request *request)
{
    void *completion;
    struct attempt *attempt = malloc(sizeof *attempt + (request->kind == READ ? request->bytes : 0));
    require(attempt && ceph.rbd_aio_create_completion(attempt, end_attempt, &completion) == 0, "get memory for a request");
    attempt->request = request;
    attempt->image = serving;
    require(send_to_ceph(request, attempt->data, completion) >= 0, "pass a request to librbd");
}

static int submit(struct request *request, int kind, uint64_t offset, uint64_t bytes)
{
    request->kind = kind;
    request->offset = offset;
    request->bytes = bytes;
    pthread_mutex_lock(&requests);
    TAILQ_INSERT_TAIL(&waiting, request, link);
    if (serving)
        begin_attempt(request);
    pthread_mutex_unlock(&requests);
    return 0;
}

static int submit_parts(struct request *request, int kind, uint64_t offset, const struct iovec *parts, int count)
{
    uint64_t bytes = 0;
    for (int index = 0; index < count; index++)
        bytes += parts[index].iov_len;
    request->parts = parts;
    request->part_count = count;
    return submit(request, kind, offset, bytes);
}

/* Gives all requests, also those that wait, to this image. NULL holds them back. */
static void serve_with(void *next)
{
    struct request *request;
    pthread_mutex_lock(&requests);
    serving = next;
    if (serving)
        TAILQ_FOREACH(request, &waiting, link) begin_attempt(request);
    pthread_mutex_unlock(&requests);
}

static int copy_setting(void *from, void *to, const char *name)
{
    char value[SETTING_BYTES];
    return ceph.rados_conf_get(from, name, value, sizeof value) == 0 && ceph.rados_conf_set(to, name, value) == 0;
}

/* Returns the pool as a new client has it; NULL if these monitors do not answer either. */
static void *connect_again(const char *monitors)
{
    void *former = ceph.rados_ioctx_get_cluster(pool), *cluster, *next;
    char namespace[NAME_BYTES] = "";
    if (ceph.rados_create(&cluster, getenv("OPENEBS_CEPH_USER")) < 0)
        return NULL;
    /* QEMU sets rbd_cache, and the file may have the key of another user by now. */
    const int is_connected = ceph.rados_conf_read_file(cluster, getenv("OPENEBS_CEPH_CONF")) == 0 &&
        copy_setting(former, cluster, "rbd_cache") && copy_setting(former, cluster, "key") &&
        ceph.rados_conf_set(cluster, "mon_host", monitors) == 0 && ceph.rados_connect(cluster) == 0 &&
        ceph.rados_ioctx_create2(cluster, ceph.rados_ioctx_get_id(pool), &next) == 0;
    if (!is_connected) {
        ceph.rados_shutdown(cluster);
        return NULL;
    }
    ceph.rados_ioctx_get_namespace(pool, namespace, sizeof namespace);
    ceph.rados_ioctx_set_namespace(next, namespace);
    return next;
}

static int replace_client(const char *monitors)
{
    void *next_pool = connect_again(monitors), *next_image;
    if (!next_pool)
        return 0;
    serve_with(NULL);
    require(ceph.rbd_open(next_pool, image_name, &next_image, NULL) == 0, "open the RBD image again");
    pool = next_pool;
    image = next_image;
    serve_with(next_image);
    fprintf(stderr, "none of the former monitors answers: continued with %s\n", monitors);
    return 1;
}

/* Leaves the text as it is if there is no such file. */
static void read_monitors(char *monitors)
{
    FILE *file = fopen(getenv("OPENEBS_MONITORS"), "re");
    if (!file)
        return;
    monitors[fread(monitors, 1, SETTING_BYTES - 1, file)] = '\0';
    fclose(file);
}

static void *ask_monitor(void *cluster)
{
    ceph.rados_wait_for_latest_osdmap(cluster);
    return NULL;
}

static int ends_soon(pthread_t thread)
{
    struct timespec deadline;
    clock_gettime(CLOCK_MONOTONIC, &deadline);
    deadline.tv_sec += SILENT_SECONDS;
    return pthread_clockjoin_np(thread, NULL, CLOCK_MONOTONIC, &deadline) == 0;
}

/* Returns when a monitor has answered the current client, or a new one. */
static void reach_monitors(char *monitors)
{
    pthread_t question;
    while (pthread_create(&question, NULL, ask_monitor, ceph.rados_ioctx_get_cluster(pool)) != 0)
        sleep(POLL_SECONDS);
    while (!ends_soon(question)) {
        read_monitors(monitors);
        if (replace_client(monitors)) {
            pthread_detach(question);
            return;
        }
    }
}

static void *follow_monitors(void *unused)
{
    static char known[SETTING_BYTES], given[SETTING_BYTES];
    pthread_mutex_lock(&following);
    ceph.rados_conf_get(ceph.rados_ioctx_get_cluster(pool), "mon_host", known, sizeof known);
    for (strcpy(given, known);; strcpy(known, given)) {
        pthread_mutex_unlock(&following);
        sleep(POLL_SECONDS);
        pthread_mutex_lock(&following);
        read_monitors(given);
        if (strcmp(given, known) != 0)
            reach_monitors(given);
    }
    return unused;
}

/* QEMU loads librbd together with a module, where RTLD_NEXT does not find it. */
static void find_real_functions(void)
{
    void *library = dlopen("librados.so.2", RTLD_NOW);
    RADOS_FUNCTIONS(FIND)
    library = dlopen("librbd.so.1", RTLD_NOW);
    RBD_FUNCTIONS(FIND)
    library = RTLD_NEXT;
    LOCK_FUNCTIONS(FIND)
}

int rbd_open(void *io, const char *name, void **opened, const char *snapshot)
{
    find_real_functions();
    const int result = ceph.rbd_open(io, name, opened, snapshot);
    if (result < 0)
        return result;
    pool = io;
    image = *opened;
    snprintf(image_name, sizeof image_name, "%s", name);
    serve_with(image);
    require(start_thread(follow_monitors, NULL) == 0, "start a thread");
    return 0;
}

int rbd_close(void *first)
{
    pthread_mutex_lock(&following);
    const int result = ceph.rbd_close(image);
    /* QEMU would now shut down its first client, which never ends. */
    if (image != first)
        _exit(result == 0 ? EXIT_SUCCESS : EXIT_FAILURE);
    return result;
}

int rbd_aio_create_completion(void *argument, callback done, struct request **request)
{
    *request = calloc(1, sizeof **request);
    if (!*request)
        return -ENOMEM;
    (*request)->done = done;
    (*request)->argument = argument;
    return 0;
}

ssize_t rbd_aio_get_return_value(struct request *request) { return request->result; }

void rbd_aio_release(struct request *request) { free(request); }

/* QEMU passes the image of its first client to each of the following functions. */
#define FIRST_IMAGE void *first __attribute__((unused))

int rbd_aio_readv(FIRST_IMAGE, const struct iovec *parts, int count, uint64_t offset, struct request *request)
{
    return submit_parts(request, READ, offset, parts, count);
}

int rbd_aio_writev(FIRST_IMAGE, const struct iovec *parts, int count, uint64_t offset, struct request *request)
{
    return submit_parts(request, WRITE, offset, parts, count);
}

int rbd_aio_write_zeroes(FIRST_IMAGE, uint64_t offset, size_t bytes, struct request *request, int zero_flags, int operation_flags)
{
    request->zero_flags = zero_flags;
    request->operation_flags = operation_flags;
    return submit(request, WRITE_ZEROES, offset, bytes);
}

int rbd_aio_discard(FIRST_IMAGE, uint64_t offset, uint64_t bytes, struct request *request) { return submit(request, DISCARD, offset, bytes); }

int rbd_aio_flush(FIRST_IMAGE, struct request *request) { return submit(request, FLUSH, 0, 0); }

int rbd_resize(FIRST_IMAGE, uint64_t bytes) { return ceph.rbd_resize(image, bytes); }

int rbd_get_size(FIRST_IMAGE, uint64_t *bytes) { return ceph.rbd_get_size(image, bytes); }

int rbd_get_features(FIRST_IMAGE, uint64_t *features) { return ceph.rbd_get_features(image, features); }

int rbd_get_flags(FIRST_IMAGE, uint64_t *flags) { return ceph.rbd_get_flags(image, flags); }

int rbd_stat(FIRST_IMAGE, void *facts, size_t bytes) { return ceph.rbd_stat(image, facts, bytes); }

int rbd_diff_iterate2(FIRST_IMAGE, const char *since, uint64_t offset, uint64_t bytes, uint8_t with_parent, uint8_t whole_objects,
                      void *visit, void *argument)
{
    return ceph.rbd_diff_iterate2(image, since, offset, bytes, with_parent, whole_objects, visit, argument);
}
