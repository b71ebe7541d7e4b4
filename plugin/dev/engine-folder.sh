#!/bin/sh
# Prints the folder that contains the Docker engine of a Debian release and its clients. Tests run it on lab hosts (LAB_ENGINE, see
# test/support/lab.ts). Unpacks it on first use.
# usage: engine-folder.sh 20.10 | 26.1 | 28.5
. "$(dirname "$0")/../lib.sh"

case ${1:-} in
20.10) suite=bookworm ;;
26.1) suite=trixie ;;
28.5) suite=forky ;;
*) die "engine version '${1:-}' is not supported" 'use 20.10, 26.1 or 28.5' ;;
esac
folder=$cache/engine$1
if [ ! -e "$folder/usr/bin/docker" ]; then
    say "unpacking engine $1 of Debian $suite" >&2
    rm -rf "$folder.new"
    in_debian plugin/build/base/engine.sh "${folder#"$top"/}.new" "$suite" >&2 ||
        die "cannot unpack engine $1" 'see the messages above; this machine must reach deb.debian.org'
    rm -rf "$folder"
    mv "$folder.new" "$folder"
fi
printf '%s\n' "$folder"
