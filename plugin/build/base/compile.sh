#!/bin/sh
# Compiles the C sources: the libraries that the roles preload, the gate of etcd, and the mounter. Uses a compiler and libc of
# Debian trixie, as in image and plugin, because the build host's libc may be newer.
# usage: compile.sh OUTPUT-DIRECTORY   (as root, in Debian; see plugin/lib.sh in_debian)
. "$(dirname "$0")/common.sh"

output=$1
sources=$(cd "$(dirname "$0")/../../roles" && pwd)
unpack "$output.compiler" base-files base-passwd libc-bin gcc libc6-dev
with_devices
rm -rf "$output"
mkdir -p "$output"
cp "$sources/preload.h" "$sources/login.h" "$tree/tmp/"
for name in trim space reconnect login writer lock queue reopen full; do
    cp "$sources/$name.c" "$tree/tmp/$name.c"
    chroot "$tree" gcc -O2 -Wall -Wextra -Werror -shared -fPIC -o "/tmp/libopenebs-$name.so" "/tmp/$name.c"
    mv "$tree/tmp/libopenebs-$name.so" "$output/"
done
cp "$sources/waiting-room.h" "$sources/waiting-room.c" "$sources/portal.c" "$sources/gate.c" "$tree/tmp/"
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -shared -fPIC -o /tmp/libopenebs-portal.so /tmp/portal.c /tmp/waiting-room.c
# The programs are static, because tests run them on hosts with another libc.
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -static -s -o /tmp/openebs-gate /tmp/gate.c /tmp/waiting-room.c
mv "$tree/tmp/libopenebs-portal.so" "$tree/tmp/openebs-gate" "$output/"
cp "$sources/mounter.c" "$sources/watcher.c" "$sources/host-mount.c" "$sources/grow.c" "$sources/grow.h" "$sources/sharing.c" "$sources/sharing.h" \
    "$sources/copy.c" "$sources/copy.h" "$sources/freeze.c" "$sources/freeze.h" "$sources/pool.c" "$sources/pool.h" "$sources/read.c" "$sources/read.h" \
    "$sources/windows.c" "$sources/windows.h" "$sources/chunks.c" "$sources/chunks.h" "$sources/send.c" "$sources/receive.c" "$sources/transfer.h" \
    "$sources/confine.c" "$sources/confine.h" "$sources/draft.c" "$sources/draft.h" "$sources/path-mount.c" "$sources/path-mount.h" \
    "$sources/defragment.c" "$sources/defragment.h" "$sources/file-time.c" "$sources/file-time.h" "$tree/tmp/"
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -static -s -o /tmp/openebs-mounter /tmp/mounter.c /tmp/watcher.c /tmp/host-mount.c /tmp/grow.c /tmp/sharing.c /tmp/copy.c /tmp/freeze.c /tmp/pool.c \
    /tmp/windows.c /tmp/chunks.c /tmp/send.c /tmp/receive.c /tmp/read.c /tmp/confine.c /tmp/draft.c /tmp/path-mount.c /tmp/defragment.c /tmp/file-time.c
mv "$tree/tmp/openebs-mounter" "$output/"
cp "$sources/mon.c" "$tree/tmp/"
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -s -o /tmp/openebs-ceph-mon /tmp/mon.c
mv "$tree/tmp/openebs-ceph-mon" "$output/"
rm -rf "$tree"
