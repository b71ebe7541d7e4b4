/*
 * Reports changes in the directories of volumes, so that the plugin need not check idle volumes (sensors.ts). It is the
 * request `watch` of openebs-mounter.
 *
 * fs.watch of Node cannot do this: it does not report that a file was opened, and it wakes the plugin for each write of a loop
 * device that has no direct I/O.
 *
 * Each line from the plugin is a letter and a directory. The letter says what to report besides new, removed and renamed files:
 *   o   files that are written to, and each open of the backing file
 *   m   files that are written to
 * Each line to the plugin is a letter and the number of a directory:
 *   +   the answer to its line. The number is -1 if the kernel cannot watch the directory
 *   w   a program has written to disk.img
 *   x   the directory does not exist any more
 *   c   something else has changed. The number is -1 if events were lost
 *
 * The request `mounts` gets an empty line at once, and one after each change of a mount table. Node cannot wait for that either.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

enum { NAMES = IN_CREATE | IN_DELETE | IN_MOVE | IN_ATTRIB | IN_DELETE_SELF | IN_MOVE_SELF | IN_ONLYDIR };
/* Meanwhile the kernel merges equal events. */
enum { PAUSE_MICROSECONDS = 10000 };
/* Each start of a container changes the mounts several times, and the plugin reads all of them after each line. */
enum { MOUNTS_PAUSE_MICROSECONDS = 200000 };

/* Returns 0 at the end of the connection. */
static int add_directory(int connection, int events)
{
    char line[PATH_MAX + 2];
    size_t length = 0;
    for (; length < sizeof line; length++) {
        if (read(connection, line + length, 1) != 1)
            return 0;
        if (line[length] == '\n')
            break;
    }
    if (length == 0 || length == sizeof line)
        return 0;
    line[length] = 0;
    const int mask = NAMES | IN_MODIFY | (line[0] == 'o' ? IN_OPEN : 0);
    return dprintf(connection, "+%d\n", inotify_add_watch(events, line + 1, mask)) > 0;
}

/*
 * Returns 0 for what the plugin does itself. Its devices and targets write through the second name of disk.img. And each check opens
 * the directory and its small files: if that counted as a change, each check would cause the next one.
 */
static char letter_of(const struct inotify_event *event)
{
    const char *name = event->len > 0 ? event->name : "";
    const int is_first_name = strcmp(name, "disk.img") == 0;
    const int is_second_name = strncmp(name, "used-", 5) == 0;
    if (event->mask & IN_OPEN && !is_first_name && !is_second_name)
        return 0;
    if (event->mask & IN_IGNORED)
        return 'x';
    if (!(event->mask & IN_MODIFY))
        return 'c';
    if (is_second_name)
        return 0;
    return is_first_name ? 'w' : 'c';
}

static void report(int connection, int events)
{
    static char buffer[1 << 20] __attribute__((aligned(__alignof__(struct inotify_event))));
    const ssize_t length = read(events, buffer, sizeof buffer);
    int last_directory = 0;
    char last_letter = 0;
    for (ssize_t at = 0; at < length;) {
        const struct inotify_event *event = (const struct inotify_event *)(buffer + at);
        const char letter = letter_of(event);
        at += sizeof *event + event->len;
        if (!letter || (letter == last_letter && event->wd == last_directory))
            continue;
        dprintf(connection, "%c%d\n", letter, event->wd);
        last_directory = event->wd;
        last_letter = letter;
    }
    usleep(PAUSE_MICROSECONDS);
}

int watch(int connection)
{
    /* If this fails, poll ignores it, and the answer for each directory is -1. */
    const int events = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
    struct pollfd inputs[] = {{.fd = connection, .events = POLLIN}, {.fd = events, .events = POLLIN}};
    for (;;) {
        if (poll(inputs, 2, -1) < 0 && errno != EINTR)
            return 1;
        if (inputs[0].revents && !add_directory(connection, events))
            return 0;
        if (inputs[1].revents)
            report(connection, events);
    }
}

/* `table` is a file /proc/PID/mountinfo. */
int watch_mounts(int connection, const char *table)
{
    struct pollfd inputs[] = {{.fd = connection, .events = POLLIN}, {.fd = open(table, O_RDONLY | O_CLOEXEC), .events = POLLPRI}};
    if (inputs[1].fd < 0)
        return 1;
    while (!inputs[0].revents && write(connection, "\n", 1) == 1) {
        usleep(MOUNTS_PAUSE_MICROSECONDS);
        if (poll(inputs, 2, -1) < 0 && errno != EINTR)
            return 1;
    }
    return 0;
}
