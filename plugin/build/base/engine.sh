#!/bin/sh
# Unpacks the Docker engine of a Debian release for tests, with containerd, runc, their libraries, and the clients.
# usage: engine.sh TREE SUITE   (as root, in Debian; see plugin/lib.sh in_debian)
#
# A lab host (test/support/lab.ts) mounts TREE/usr over the machine's /usr, so files from here replace those of the machine. If
# the libc of TREE is older than the machine's, this removes it, because the machine's other programs would not work with it.
set -eu
tree=$1
suite=$2

# Since Debian 13 the clients have packages of their own.
packages=docker.io,iptables
[ "$suite" = bookworm ] || packages=$packages,docker-cli,docker-compose,docker-buildx

# Check-Valid-Until: a mirror's snapshot of an unreleased Debian may be outdated.
mmdebstrap --quiet --variant=extract --mode=root --aptopt='APT::Install-Recommends "false"' \
    --aptopt='Acquire::Retries "3"' --aptopt='Acquire::Check-Valid-Until "false"' "--include=$packages" \
    "$suite" "$tree" "deb http://deb.debian.org/debian $suite main"
rm -rf "${tree:?}/dev" "${tree:?}/var" "${tree:?}/usr/share"

version_of() { "$1" --version | sed -n '1s/^.* \([0-9.]*[0-9]\)\.*$/\1/p'; }
# Older releases have their libraries outside of /usr, so there is nothing to remove.
loader=$(cd "$tree" && ls usr/lib64/ld-*.so* usr/lib/ld-*.so* 2>/dev/null | head -n 1)
[ -n "$loader" ] || exit 0
oldest=$(printf '%s\n' "$(version_of "/$loader")" "$(version_of "$tree/$loader")" | sort -V | head -n 1)
if [ "$oldest" != "$(version_of "/$loader")" ]; then
    for library in libc libm libpthread libdl librt libresolv libnss_files libnss_dns libutil libanl ld-linux-x86-64 \
        ld-linux-aarch64 libmvec libthread_db libBrokenLocale; do
        find "$tree/usr" -name "$library.so.*" -delete
    done
fi
