/*
 * Sends one command to the monitors of a Ceph cluster, and prints the answer: openebs-ceph-mon JSON [LAST_ANSWER]
 * With LAST_ANSWER, it stays connected, and repeats the command until the answer is another one.
 *
 * Ceph's own tool for that needs Python. CEPH_CONF and CEPH_USER name the cluster and the user. Like rbd, it exits with the number of
 * its error. It loads librados at run time, so that building it needs no package of Ceph.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "preload.h"

typedef void *rados_t;

/* Ceph writes each command to its audit log. The connection follows the monitors in between. */
enum { REPEAT_SECONDS = 15 };

static int fail(const char *what, int result)
{
    fprintf(stderr, "%s: %s\n", what, strerror(-result));
    return -result;
}

int main(int count, char **arguments)
{
    if (count != 2 && count != 3) return fail("usage: openebs-ceph-mon JSON [LAST_ANSWER]", -EINVAL);
    void *library = dlopen("librados.so.2", RTLD_NOW);
    int (*create)(rados_t *, const char *) = symbol(library, "rados_create");
    int (*read_file)(rados_t, const char *) = symbol(library, "rados_conf_read_file");
    int (*connect)(rados_t) = symbol(library, "rados_connect");
    void (*release)(char *) = symbol(library, "rados_buffer_free");
    int (*command)(rados_t, const char **, size_t, const char *, size_t, char **, size_t *, char **, size_t *) =
        symbol(library, "rados_mon_command");

    rados_t cluster;
    const char *user = getenv("CEPH_USER");
    int result = create(&cluster, user);
    if (result == 0) result = read_file(cluster, NULL);
    if (result < 0) return fail("cannot read the configuration", result);
    if ((result = connect(cluster)) < 0) return fail("cannot connect to the monitors", result);

    char *answer = NULL, *remark = NULL;
    size_t answer_bytes = 0, remark_bytes = 0;
    for (const char *last = arguments[2];; sleep(REPEAT_SECONDS)) {
        result = command(cluster, (const char **)arguments + 1, 1, "", 0, &answer, &answer_bytes, &remark, &remark_bytes);
        if (result < 0 || !last || answer_bytes != strlen(last) || memcmp(answer, last, answer_bytes) != 0) break;
        release(answer);
        release(remark);
    }
    if (remark_bytes > 0) fprintf(stderr, "%.*s\n", (int)remark_bytes, remark);
    if (answer_bytes > 0) fwrite(answer, 1, answer_bytes, stdout);
    fflush(stdout);
    /* The threads of librados still run, so its destructors must not. */
    _exit(result < 0 ? fail("the monitors have rejected the command", result) : 0);
}
