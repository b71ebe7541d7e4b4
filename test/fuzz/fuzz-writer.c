/*
 * Fuzzes writer.c, which reads what tgtd sends. Peers choose much of that: tgtd repeats the ISID, the tag and unknown keys of a
 * login request, and it sends the content of the volume. This file plays tgtd, and a socket that often accepts only a part.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "fuzz.h"
#include "login.h"

enum { FIRST = 900, SECOND = 901, MAX_DATA = 4 * HEADER_BYTES, DATA_IN = 0x25, ECHO_BYTES = 12, NOTE_BYTES = 64 };

static const char challenge[] = "CHAP_C=0x";
static const char nobody[] = "account\n";
static int record;

static ssize_t fake_write(int fd, const void *data, size_t length)
{
    if (fd != FIRST && fd != SECOND)
        return syscall(SYS_write, fd, data, length);
    if (one_in(8)) {
        errno = EAGAIN;
        return -1;
    }
    if (length > HEADER_BYTES && one_in(2))
        return (ssize_t)(length - HEADER_BYTES);
    return (ssize_t)(one_in(4) ? 1 + below(length) : length);
}

void *__real_dlsym(void *library, const char *name);

void *__wrap_dlsym(void *library, const char *name)
{
    return strcmp(name, "write") == 0 ? (void *)fake_write : __real_dlsym(library, name);
}

/* writer.c logs each refusal that finds the socket full. */
void __wrap_perror(const char *) {}

/* Returns false if writer.c has ended the connection. */
static int write_all(int fd, const uint8_t *bytes, size_t length)
{
    for (size_t done = 0; done < length;) {
        uint8_t *rest = exact_copy(bytes + done, length - done);
        const ssize_t count = write(fd, rest, length - done);
        const int has_ended = count < 0 && errno != EAGAIN;
        free(rest);
        if (has_ended)
            return 0;
        done += count > 0 ? (size_t)count : 0;
    }
    return 1;
}

/* tgtd writes the header first, and then the data with its padding. */
static int send_pdu(int fd, uint8_t *header, const uint8_t *data, size_t length)
{
    set_data_length(header, length);
    return write_all(fd, header, HEADER_BYTES) && write_all(fd, data, padded(length));
}

/* Sends data that a peer has chosen: its last bytes imitate a header. */
static int send_chosen_data(int fd, uint8_t *header)
{
    uint8_t data[MAX_DATA] = {0};
    const size_t length = one_in(2) ? HEADER_BYTES * (1 + below(4)) : below(MAX_DATA);
    fill(data, length);
    if (length >= HEADER_BYTES) {
        uint8_t *imitation = data + length - HEADER_BYTES;
        imitation[0] = one_in(2) ? LOGIN_RESPONSE : LOGOUT_RESPONSE;
        imitation[FLAGS] = TRANSIT | FULL_FEATURE;
        imitation[ISID] = RANDOM_ISID;
        imitation[STATUS] = 0;
        if (one_in(2))
            damage(imitation, HEADER_BYTES);
    }
    return send_pdu(fd, header, data, length);
}

/* Makes the header of a login response to a new process. ISID, session and tag are those of the request. */
static void make_response(uint8_t *header)
{
    memset(header, 0, HEADER_BYTES);
    header[0] = LOGIN_RESPONSE;
    fill(header + ISID, ECHO_BYTES);
    header[ISID] = RANDOM_ISID;
    if (one_in(3))
        memcpy(header + ISID + below(ECHO_BYTES - strlen(challenge) + 1), challenge, strlen(challenge));
}

static int send_challenge(int fd, uint8_t *header)
{
    const uint8_t data[32] = "CHAP_I=1\0CHAP_C=0x1234";
    return send_pdu(fd, header, data, 23);
}

static int complete_login(int fd, uint8_t *header)
{
    header[FLAGS] = TRANSIT | FULL_FEATURE;
    return send_chosen_data(fd, header);
}

static int is_recorded(const char *text)
{
    char line[NOTE_BYTES] = "";
    return pread(record, line, sizeof line - 1, 0) > 0 && strcmp(line, text) == 0;
}

/* An unauthenticated caller completes a session for discovery, which needs no password, or he gets a challenge that he cannot answer. */
static void play_unauthenticated(void)
{
    uint8_t header[HEADER_BYTES];
    const int is_discovery = one_in(2);
    make_response(header);
    if (!is_discovery)
        send_challenge(FIRST, header);
    for (size_t left = below(4); left > 0; left--)
        send_chosen_data(FIRST, header);
    if (is_discovery)
        complete_login(FIRST, header);
    require(is_recorded(nobody), "a peer without the password does not become the writer");
    reached("an unauthenticated caller is ignored");
}

static void play_rival(void)
{
    uint8_t header[HEADER_BYTES];
    make_response(header);
    fill(header + ISID, 1 + PROCESS_BYTES);
    send_challenge(SECOND, header);
    require(!complete_login(SECOND, header), "a second process is refused");
    close(SECOND);
    reached("a second process is refused");
}

static void play_initiator(void)
{
    uint8_t header[HEADER_BYTES];
    char admitted[NOTE_BYTES] = "";
    make_response(header);
    header[ISID] = RANDOM_ISID;
    require(send_challenge(FIRST, header) && complete_login(FIRST, header), "the first process is admitted");
    require(!is_recorded(nobody) && pread(record, admitted, sizeof admitted - 1, 0) > 0, "an admitted process is recorded");
    header[0] = DATA_IN;
    for (size_t left = below(6); left > 0; left--)
        require(send_chosen_data(FIRST, header), "the content of the volume is passed on");
    if (one_in(2))
        play_rival();
    require(is_recorded(admitted), "a process stays the writer until it logs out");
    header[0] = LOGOUT_RESPONSE;
    send_pdu(FIRST, header, NULL, 0);
    require(is_recorded(nobody), "a logout frees the volume");
    reached("a process logs in and out");
}

/* Runs before the constructor of writer.c, which reads the variable. */
__attribute__((constructor(101))) static void create_record(void) { record = file_in_memory("OPENEBS_WRITER"); }

void set_up(void)
{
    require(write(record, nobody, strlen(nobody)) > 0, "the fuzzer can write the record");
}

void run_case(void)
{
    if (one_in(2))
        play_unauthenticated();
    else
        play_initiator();
    close(FIRST);
}
