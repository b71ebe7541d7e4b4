/* Fuzzes login.c. This file plays libiscsi, and a target that is either real or does not know the password. */
#define _GNU_SOURCE
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include "fuzz.h"
#include "login.h"

enum { CONNECTION = 900, MAX_DATA = 4096, MAX_ROUNDS = 8 };
/* The rounds of a login: method, algorithm, proofs, and parameters. */
enum { PROOF_ROUND = 2, LAST_ROUND = 3, OPERATIONAL = 1 };

enum result { GOES_ON, FAILED, LOGGED_IN };

/* What the next call of recv gets from the network. */
static const uint8_t *arriving;
static size_t arriving_length;
static int real_logins;

static int succeed(void) { return 0; }

static ssize_t fake_recv(int, void *buffer, size_t, int)
{
    memcpy(buffer, arriving, arriving_length);
    return (ssize_t)arriving_length;
}

/* login.c logs each response that it rejects. */
size_t __wrap_fwrite(const void *, size_t, size_t count, void *) { return count; }

void *__wrap_dlopen(const char *name, int) { return (void *)name; }

void *__wrap_dlsym(void *, const char *name) { return strcmp(name, "recv") == 0 ? (void *)fake_recv : (void *)succeed; }

/* libiscsi asks for exactly the rest of the header or of the data. Returns false if login.c rejects what arrives. */
static int receive(const uint8_t *bytes, size_t length, size_t wanted)
{
    uint8_t *buffer = malloc(wanted);
    arriving = bytes;
    arriving_length = length;
    const ssize_t count = recv(CONNECTION, buffer, wanted, 0);
    free(buffer);
    return count == (ssize_t)length;
}

static void send_request(int round, const uint8_t *tag)
{
    static const char challenge[] = "CHAP_C=0x1234";
    uint8_t request[HEADER_BYTES + sizeof challenge] = {LOGIN_REQUEST};
    memcpy(request + TAG, tag, 4);
    if (round == PROOF_ROUND)
        memcpy(request + HEADER_BYTES, challenge, sizeof challenge);
    send(CONNECTION, request, sizeof request, 0);
    /* With another number, the real target would conclude that it has lost writes (writer.c). */
    require(request[ISID] == (RANDOM_ISID | real_logins), "only logins at the real target are counted");
}

static void make_response(uint8_t *header, int round)
{
    memset(header, 0, HEADER_BYTES);
    header[0] = LOGIN_RESPONSE;
    if (round == PROOF_ROUND)
        header[FLAGS] = TRANSIT | OPERATIONAL;
    if (round >= LAST_ROUND)
        header[FLAGS] = TRANSIT | OPERATIONAL << 2 | FULL_FEATURE;
    set_data_length(header, one_in(3) ? 0 : below(300));
    fill(header + TAG, 4);
}

static void falsify(uint8_t *header)
{
    static const int statuses[] = {REPLACED, IN_USE, TRY_AGAIN, REDIRECT << 8};
    if (one_in(3))
        header[FLAGS] = (uint8_t)below(256);
    if (one_in(6)) {
        const int status = statuses[below(4)];
        header[STATUS] = (uint8_t)(status >> 8);
        header[STATUS + 1] = (uint8_t)status;
    }
    if (one_in(4))
        damage(header, HEADER_BYTES);
}

static int receive_data(const uint8_t *header)
{
    static const uint8_t data[MAX_DATA];
    size_t left = padded(data_length(header));
    if (left > MAX_DATA)
        return 0;
    while (left > 0) {
        const size_t piece = one_in(2) ? left : 1 + below(left);
        require(receive(data, piece, left), "the data of an accepted response is passed on");
        left -= piece;
    }
    return 1;
}

static enum result exchange(int round, int is_real)
{
    uint8_t header[HEADER_BYTES];
    make_response(header, round);
    send_request(round, header + TAG);
    if (!is_real)
        falsify(header);
    const size_t length = !is_real && one_in(20) ? 1 + below(HEADER_BYTES) : HEADER_BYTES;
    if (!receive(header, length, HEADER_BYTES) || !receive_data(header))
        return FAILED;
    const int transit = header[FLAGS] & TRANSIT;
    /* libiscsi verifies the proof only in a response that ends the security stage. */
    const int has_wrong_proof = !is_real && transit && (header[FLAGS] >> 2 & 3) == SECURITY;
    if (has_wrong_proof)
        reached("libiscsi rejects the proof");
    if (header[STATUS] != 0 || has_wrong_proof)
        return FAILED;
    return transit && (header[FLAGS] & 3) == FULL_FEATURE ? LOGGED_IN : GOES_ON;
}

void set_up(void) {}

void run_case(void)
{
    const struct sockaddr_in address = {.sin_family = AF_INET};
    const int is_real = one_in(8);
    enum result result = GOES_ON;
    connect(CONNECTION, (const struct sockaddr *)&address, sizeof address);
    for (int round = 0; result == GOES_ON && round < MAX_ROUNDS; round++)
        result = exchange(round, is_real);
    require((result == LOGGED_IN) == is_real, "the initiator logs in at the real target, and only there");
    reached(is_real ? "logged in" : "not logged in");
    if (!is_real)
        return;
    real_logins = after_login(real_logins);
    uint8_t anything[HEADER_BYTES];
    fill(anything, sizeof anything);
    require(receive(anything, 1 + below(sizeof anything), sizeof anything), "everything after the login is passed on");
}
