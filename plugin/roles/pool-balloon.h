/* Runs `openebs-mounter pool balloon IMAGE DEVICE DIRECTORY BYTES`, and returns its exit code. Without BYTES (NULL), it mends the image. */
int run_pool_balloon(const char *image, const char *device, const char *directory, const char *bytes);
