/* The sender of a transfer (transfer.h). A part of openebs-mounter. Direct reads have no read-ahead, so several threads read. */
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include "chunks.h"
#include "transfer.h"

enum { THREADS = 4 };

/* A transfer in progress. */
struct sender {
    const struct sending *request;
    struct key key;
    struct reader reader;
    /* Guards the next three fields. A thread may wait for the receiver while it has this lock. */
    pthread_mutex_t take_lock;
    /* The latest summary of the receiver. */
    struct summary theirs;
    off_t next_start;
    long taken;
    /* Guards the fields below, and the output. */
    pthread_mutex_t send_lock;
    pthread_cond_t has_sent;
    long sent;
    /* The errno of the first failure. */
    int failure;
};

/* The work of a thread on one window. */
struct task {
    /* Windows are sent in the order in which they were taken. */
    long number;
    struct summary ours, theirs;
    /* The errno if it has failed. */
    int failure;
};

/* Returns the start of the next window in which either side has data. The caller has `take_lock`. */
static off_t choose_window(struct sender *sender)
{
    const struct sending *request = sender->request;
    if (sender->theirs.start < sender->next_start && read_summary(request->input, &sender->theirs, sender->next_start, request->size) < 0)
        return -1;
    const off_t start = next_data_window(&sender->reader, sender->next_start);
    return start < sender->theirs.start ? start : sender->theirs.start;
}

/* Returns a task with the start END_OF_FILE if none is left, or after a failure. */
static struct task take_task(struct sender *sender)
{
    pthread_mutex_lock(&sender->take_lock);
    const off_t start = sender->next_start == END_OF_FILE ? END_OF_FILE : choose_window(sender);
    struct task task = {.number = sender->taken++, .ours.start = start < 0 ? END_OF_FILE : start, .failure = start < 0 ? errno : 0};
    if (start == sender->theirs.start)
        task.theirs = sender->theirs;
    sender->next_start = task.ours.start == END_OF_FILE ? END_OF_FILE : start + WINDOW_BYTES;
    pthread_mutex_unlock(&sender->take_lock);
    return task;
}

static int send_window(int output, const struct task *task, const char *window)
{
    chunk_set chunks = differing_chunks(&task->ours, &task->theirs) & chunks_with_data(&task->ours);
    if (write_exactly(output, &task->ours, sizeof task->ours) < 0)
        return -1;
    for (struct run run; take_run(&chunks, &run);)
        if (write_exactly(output, window + run.at, run.length) < 0)
            return -1;
    return 0;
}

/* Waits until the task is next, and sends its result. Returns 1 if the transfer goes on. */
static int finish_task(struct sender *sender, const struct task *task, const char *window)
{
    const int has_window = task->ours.start != END_OF_FILE;
    pthread_mutex_lock(&sender->send_lock);
    while (sender->sent < task->number)
        pthread_cond_wait(&sender->has_sent, &sender->send_lock);
    if (!sender->failure)
        sender->failure = task->failure;
    if (!sender->failure && has_window && send_window(sender->request->output, task, window) < 0)
        sender->failure = errno;
    const int goes_on = has_window && !sender->failure;
    sender->sent++;
    pthread_cond_broadcast(&sender->has_sent);
    pthread_mutex_unlock(&sender->send_lock);
    return goes_on;
}

static void *send_windows(void *shared)
{
    struct sender *sender = shared;
    char *window = new_window();
    struct task task;
    do {
        task = take_task(sender);
        if (task.ours.start != END_OF_FILE && (!window || summarize(&sender->reader, &task.ours, ALL_CHUNKS, window) < 0))
            task.failure = window ? errno : ENOMEM;
    } while (finish_task(sender, &task, window));
    free(window);
    return NULL;
}

/* Without this check, a file that somebody has shortened would seem to end with a hole. */
static int check_size(const struct sending *request)
{
    struct stat found;
    if (fstat(request->file, &found) < 0)
        return -1;
    errno = ENODATA;
    return found.st_size == request->size || (found.st_size > request->size && !request->is_final) ? 0 : -1;
}

static int send_all(struct sender *sender)
{
    const struct sending *request = sender->request;
    pthread_t threads[THREADS - 1];
    int started = 0;
    if (request->is_final && flock(request->file, LOCK_EX | LOCK_NB) < 0)
        return -1;
    if (read_exactly(request->input, &sender->key, sizeof sender->key) < 0)
        return -1;
    bypass_cache(request->file);
    while (started < THREADS - 1 && pthread_create(&threads[started], NULL, send_windows, sender) == 0)
        started++;
    send_windows(sender);
    while (started > 0)
        pthread_join(threads[--started], NULL);
    errno = sender->failure;
    return sender->failure ? -1 : check_size(request);
}

int send_chunks(const struct sending *request)
{
    struct sender sender = {.request = request,
                            .reader = {.file = request->file, .size = request->size, .key = &sender.key},
                            .take_lock = PTHREAD_MUTEX_INITIALIZER,
                            .theirs.start = -WINDOW_BYTES,
                            .send_lock = PTHREAD_MUTEX_INITIALIZER,
                            .has_sent = PTHREAD_COND_INITIALIZER};
    struct summary last = {.start = END_OF_FILE};
    if (send_all(&sender) < 0)
        last.failure = errno;
    /* A new writer may follow as soon as the receiver has finished. */
    flock(request->file, LOCK_UN);
    close(request->file);
    return write_exactly(request->output, &last, sizeof last) < 0 || last.failure ? -1 : 0;
}
