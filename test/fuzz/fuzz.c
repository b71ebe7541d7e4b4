/* See fuzz.h. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>
#include "fuzz.h"

enum { MAX_OUTCOMES = 16 };

struct outcome {
    const char *name;
    long count;
};

static struct outcome outcomes[MAX_OUTCOMES];
static uint64_t state;
static long current_case;
static int64_t clock_ns = 1000000000;

/* SplitMix64. */
static uint64_t next_random(void)
{
    uint64_t value = state += 0x9e3779b97f4a7c15u;
    value = (value ^ value >> 30) * 0xbf58476d1ce4e5b9u;
    value = (value ^ value >> 27) * 0x94d049bb133111ebu;
    return value ^ value >> 31;
}

size_t below(size_t limit) { return next_random() % limit; }

int one_in(size_t times) { return below(times) == 0; }

void fill(uint8_t *bytes, size_t length)
{
    for (size_t at = 0; at < length; at += sizeof(uint64_t)) {
        const uint64_t value = next_random();
        memcpy(bytes + at, &value, length - at < sizeof value ? length - at : sizeof value);
    }
}

void damage(uint8_t *bytes, size_t length)
{
    static const uint8_t edges[] = {0, 1, 2, 3, 4, 7, 8, 0x23, 0x26, 0x3f, 0x7f, 0x80, 0x81, 0x83, 0x87, 0xff};
    for (size_t left = length > 0 ? 1 + below(3) : 0; left > 0; left--) {
        /* Types, flags and lengths are in the first bytes. */
        uint8_t *byte = bytes + below(one_in(2) && length > 8 ? 8 : length);
        *byte = one_in(4) ? (uint8_t)below(256) : edges[below(sizeof edges)];
    }
}

uint8_t *exact_copy(const uint8_t *bytes, size_t length) { return memcpy(malloc(length), bytes, length); }

void set_data_length(uint8_t *header, size_t length)
{
    header[5] = (uint8_t)(length >> 16);
    header[6] = (uint8_t)(length >> 8);
    header[7] = (uint8_t)length;
}

void advance_clock(int64_t milliseconds) { clock_ns += milliseconds * 1000000; }

int file_in_memory(const char *variable)
{
    char path[32];
    const int file = memfd_create(variable, 0);
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    setenv(variable, path, 1);
    return file;
}

void require(int holds, const char *promise)
{
    if (holds)
        return;
    /* Not with the stream stderr, which portal.c replaces. */
    dprintf(STDERR_FILENO, "broken promise in case %ld: %s\n", current_case, promise);
    exit(1);
}

void reached(const char *name)
{
    struct outcome *outcome = outcomes;
    while (outcome->name && strcmp(outcome->name, name) != 0)
        outcome++;
    outcome->name = name;
    outcome->count++;
}

int __wrap_clock_gettime(clockid_t, struct timespec *time)
{
    clock_ns++;
    *time = (struct timespec){.tv_sec = clock_ns / 1000000000, .tv_nsec = clock_ns % 1000000000};
    return 0;
}

ssize_t __wrap_getrandom(void *bytes, size_t length, unsigned)
{
    fill(bytes, length);
    return (ssize_t)length;
}

void __wrap__exit(int) { require(0, "no input ends the process"); }

int __wrap_main(int count, char **arguments)
{
    require(count == 3, "usage: FUZZER SEED CASES");
    state = strtoull(arguments[1], NULL, 10);
    const long cases = atol(arguments[2]);
    set_up();
    for (current_case = 1; current_case <= cases; current_case++)
        run_case();
    for (const struct outcome *outcome = outcomes; outcome->name; outcome++)
        printf("%s: %ld\n", outcome->name, outcome->count);
    return 0;
}
