/* Carries out a request of path-mount.c. It changes the mount namespace of this process. Returns -1 and sets errno if it fails. */
int change_path(const char *verb, const char *namespace, const char *path, const char *other);
