#!/bin/sh
# Prints the folder that contains the Ceph servers of a Debian release. Tests run them (LAB_CEPH, see test/support/ceph.ts).
# Unpacks it on first use.
# usage: ceph-folder.sh 16 | 20
. "$(dirname "$0")/../lib.sh"

case ${1:-} in
16) suite=bookworm ;;
20) suite=forky ;;
*) die "Ceph version '${1:-}' is not supported" 'use 16 or 20' ;;
esac
folder=$cache/ceph-server$1
mkdir -p "$cache"
# Test files that run in parallel all ask for it.
exec 8>"$folder.lock"
flock 8
if [ ! -e "$folder" ]; then
    say "unpacking Ceph $1 of Debian $suite" >&2
    rm -rf "$folder.new"
    in_debian plugin/build/base/ceph-server.sh "${folder#"$top"/}.new" "$suite" >&2 ||
        die "cannot unpack Ceph $1" 'see the messages above; this machine must reach deb.debian.org'
    mv "$folder.new" "$folder"
fi
printf '%s\n' "$folder"
