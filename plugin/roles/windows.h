/* Reads and writes large files in windows, for copy.c and transfer.c. A function that fails returns -1 and sets errno. */
#include <sys/types.h>

/* A window has the size of a huge page. */
enum { BLOCK_BYTES = 4096, WINDOW_BYTES = 2 * 1024 * 1024, REPORT_MS = 100 };

long long now_ms(void);

/* Returns memory for one window, or NULL. The caller frees it. */
char *new_window(void);

/* Makes the reads of a file go to its disk. */
void bypass_cache(int file);

/* `buffer` and `start` are aligned to blocks, and the buffer has whole blocks. Fails with ENODATA if the file is shorter. */
int read_blocks(int file, char *buffer, size_t length, off_t start);

int write_all(int file, const void *data, size_t length, off_t start);

/* Fails with ENOSPC if the file system of the file would have less than `reserve_bytes` free after `bytes` more. */
int require_space(int file, off_t bytes, off_t reserve_bytes);
