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
cp "$sources"/*.[ch] "$tree/tmp/"
for name in trim space reconnect login writer lock queue reopen full; do
    chroot "$tree" gcc -O2 -Wall -Wextra -Werror -shared -fPIC -o "/tmp/libopenebs-$name.so" "/tmp/$name.c"
    mv "$tree/tmp/libopenebs-$name.so" "$output/"
done
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -shared -fPIC -o /tmp/libopenebs-portal.so /tmp/portal.c /tmp/waiting-room.c
# The programs are static, because tests run them on hosts with another libc.
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -static -s -o /tmp/openebs-gate /tmp/gate.c /tmp/waiting-room.c
mv "$tree/tmp/libopenebs-portal.so" "$tree/tmp/openebs-gate" "$output/"
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -static -s -o /tmp/openebs-mounter /tmp/mounter.c /tmp/watcher.c /tmp/host-mount.c /tmp/grow.c /tmp/sharing.c /tmp/copy.c /tmp/freeze.c /tmp/pool.c /tmp/pool-balloon.c \
    /tmp/windows.c /tmp/chunks.c /tmp/send.c /tmp/receive.c /tmp/read.c /tmp/confine.c /tmp/draft.c /tmp/path-mount.c /tmp/defragment.c /tmp/file-time.c
mv "$tree/tmp/openebs-mounter" "$output/"
chroot "$tree" gcc -O2 -Wall -Wextra -Werror -s -o /tmp/openebs-ceph-mon /tmp/mon.c
mv "$tree/tmp/openebs-ceph-mon" "$output/"
rm -rf "$tree"
