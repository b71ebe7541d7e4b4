/*
 * Preloaded into qemu-storage-daemon so that it connects only to the real target of a volume.
 *
 * While a target is down, any user of its host can listen on its port. libiscsi would log in there, because it also accepts a
 * login without a password, and QEMU has no option for mutual CHAP. With this library, the target must prove that it knows the
 * password too. Both sides derive the name and password of the target from those of the initiator (Target.pm).
 *
 * libiscsi verifies the proof, but a false target can avoid that by sending login responses in the wrong order (libiscsi 1.20,
 * lib/login.c and lib/pdu.c). So this library checks each response until the login is complete. A response must answer the last
 * request. It must not redirect to another address, skip the security stage, or end that stage before the initiator's
 * challenge. It must not complete the login together with that stage: this library would count the login before libiscsi has
 * verified the proof.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include "login.h"
#include "preload.h"

enum { MAX_DESCRIPTORS = 1024, MAX_TEXT = 255 };

struct iscsi_context;

struct login {
    int in_progress;
    /* The last request has no response yet. */
    int is_waiting;
    /* Task tag of the last request. */
    unsigned char tag[4];
    /* The initiator has sent its challenge. */
    int challenged;
    /* The security stage ended after the challenge, so libiscsi verifies the target's proof. */
    int proven;
    /* The current response completes the login. */
    int is_last;
    size_t data_left;
};

static struct login logins[MAX_DESCRIPTORS];
/* See login.h. */
static uint8_t process[PROCESS_BYTES];
static int completed_logins;

static int (*real_connect)(int, const struct sockaddr *, socklen_t);
static ssize_t (*real_send)(int, const void *, size_t, int);
static ssize_t (*real_recv)(int, void *, size_t, int);
static int (*set_initiator)(struct iscsi_context *, const char *, const char *);
static int (*set_target)(struct iscsi_context *, const char *, const char *);

__attribute__((constructor)) static void find_real_functions(void)
{
    real_connect = (int (*)(int, const struct sockaddr *, socklen_t))symbol(RTLD_NEXT, "connect");
    real_send = (ssize_t (*)(int, const void *, size_t, int))symbol(RTLD_NEXT, "send");
    real_recv = (ssize_t (*)(int, void *, size_t, int))symbol(RTLD_NEXT, "recv");
    set_initiator = (int (*)(struct iscsi_context *, const char *, const char *))libiscsi_symbol(
        "iscsi_set_initiator_username_pwd");
    set_target = (int (*)(struct iscsi_context *, const char *, const char *))libiscsi_symbol(
        "iscsi_set_target_username_pwd");
    if (getrandom(process, sizeof process, 0) != sizeof process)
        _exit(1);
}

/*
 * The target's password is the initiator's, reversed. If they were equal, a false target could return the initiator's answers.
 */
int iscsi_set_initiator_username_pwd(struct iscsi_context *iscsi, const char *user, const char *password)
{
    char target[MAX_TEXT + 1];
    char reversed[MAX_TEXT + 1];
    const size_t length = strlen(password);
    if (length > MAX_TEXT || snprintf(target, sizeof target, "t-%s", user) > MAX_TEXT)
        return -1;
    for (size_t at = 0; at < length; at++)
        reversed[at] = password[length - 1 - at];
    reversed[length] = 0;
    const int failed = set_initiator(iscsi, user, password);
    return failed ? failed : set_target(iscsi, target, reversed);
}

int connect(int fd, const struct sockaddr *address, socklen_t length)
{
    if (address->sa_family == AF_INET || address->sa_family == AF_INET6) {
        if (fd < 0 || fd >= MAX_DESCRIPTORS) {
            errno = EMFILE;
            return -1;
        }
        logins[fd] = (struct login){.in_progress = 1};
    }
    return real_connect(fd, address, length);
}

static struct login *login_at(int fd)
{
    return fd >= 0 && fd < MAX_DESCRIPTORS && logins[fd].in_progress ? &logins[fd] : NULL;
}

ssize_t send(int fd, const void *data, size_t length, int flags)
{
    static const char challenge[] = "CHAP_C=0x";
    struct login *login = login_at(fd);
    if (login && length >= HEADER_BYTES && (((const unsigned char *)data)[0] & OPCODE) == LOGIN_REQUEST) {
        uint8_t *request = (uint8_t *)data;
        request[ISID] = (uint8_t)(RANDOM_ISID | completed_logins);
        memcpy(request + ISID + 1, process, sizeof process);
        memcpy(login->tag, request + TAG, sizeof login->tag);
        login->is_waiting = 1;
        if (memmem(data, length, challenge, sizeof challenge - 1))
            login->challenged = 1;
    }
    return real_send(fd, data, length, flags);
}

/* libiscsi would retry for ever. The device must fail instead, so that its users notice. */
static void exit_if_final(int status)
{
    if (status == REPLACED)
        _exit(EXIT_REPLACED);
    if (status == IN_USE)
        _exit(EXIT_IN_USE);
}

/* Checks the header of a login response. libiscsi verifies the proof in its data. */
static int is_in_order(struct login *login, const unsigned char *header)
{
    const int stage = header[1] >> 2 & 3;
    const int transit = header[1] & TRANSIT;
    const int ends_login = transit && (header[1] & 3) == FULL_FEATURE;
    const int is_refusal = header[STATUS] != 0;
    if ((header[0] & OPCODE) != LOGIN_RESPONSE || header[STATUS] == REDIRECT)
        return 0;
    if (!login->is_waiting || memcmp(header + TAG, login->tag, sizeof login->tag) != 0)
        return 0;
    login->is_waiting = 0;
    if (is_refusal && login->proven)
        exit_if_final(header[STATUS] << 8 | header[STATUS + 1]);
    if (!is_refusal && stage == SECURITY && ends_login)
        return 0;
    if (!is_refusal && stage == SECURITY && transit)
        login->proven = login->challenged;
    if (!is_refusal && !login->proven && (stage != SECURITY || transit))
        return 0;
    login->is_last = ends_login && !is_refusal;
    login->data_left = padded(data_length(header));
    return 1;
}

ssize_t recv(int fd, void *buffer, size_t length, int flags)
{
    const ssize_t count = real_recv(fd, buffer, length, flags);
    struct login *login = login_at(fd);
    if (!login || count <= 0)
        return count;
    if (login->data_left > 0) {
        login->data_left -= (size_t)count;
    } else if (count != HEADER_BYTES || !is_in_order(login, buffer)) {
        /* A header that arrives in parts is rejected too: libiscsi then reconnects. */
        fprintf(stderr, "login rejected: the program on the target's port cannot prove that it is the target\n");
        errno = ECONNRESET;
        return -1;
    }
    if (login->data_left == 0 && login->is_last) {
        login->in_progress = 0;
        completed_logins = after_login(completed_logins);
    }
    return count;
}
