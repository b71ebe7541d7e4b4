/* Freezes of a volume's file system for a snapshot (freeze.c). */

/* Serves one freeze on this connection to the plugin, and returns when the file system is thawed. */
int serve_freeze(int connection, int mount, int marker);

/* Ends the freeze of this marker if its process could not. Returns -1 and sets errno if it fails. */
int thaw_leftover(const char *marker_path, const char *device, const char *type);

/* True if the marker is that of the snapshot before an update. */
int is_urgent_freeze(int marker);
