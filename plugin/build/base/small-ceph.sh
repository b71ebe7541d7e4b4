#!/bin/sh
# Unpacks Ceph's monitor and OSD with their libraries, for tests. Their other dependencies, such as Python, would take most of the time.
# usage: small-ceph.sh TREE SUITE   (as root, in Debian; see plugin/lib.sh in_debian)
set -eu
tree=$1
suite=$2
. "$(dirname "$0")/own-apt.sh"

(cd "$work/cache/archives" && own_apt download ceph-base ceph-common ceph-mon ceph-osd)
libraries=$(for package in "$work"/cache/archives/ceph-mon_*.deb "$work"/cache/archives/ceph-osd_*.deb; do
    dpkg-deb --field "$package" Depends
done | tr ',' '\n' | sed -n 's/^ *\(lib[^ ]*\).*/\1/p')
# shellcheck disable=SC2086 # one word per package
own_apt install --quiet --yes --download-only --no-install-recommends base-files dash coreutils mount $libraries
mkdir -p "$tree"
for package in "$work"/cache/archives/*.deb; do dpkg-deb --extract "$package" "$tree"; done
ln -sf dash "$tree/usr/bin/sh"
chroot "$tree" ceph-osd --version
