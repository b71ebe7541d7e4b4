#!/bin/sh
# Unpacks the Ceph of a Debian release for tests: monitor, manager, OSD and the tools of an administrator.
# usage: ceph-server.sh TREE SUITE   (as root, in Debian; see plugin/lib.sh in_debian)
set -eu
tree=$1
suite=$2

# Check-Valid-Until: a mirror's snapshot of an unreleased Debian may be outdated.
mmdebstrap --quiet --variant=extract --mode=root --aptopt='APT::Install-Recommends "false"' \
    --aptopt='Acquire::Retries "3"' --aptopt='Acquire::Check-Valid-Until "false"' \
    --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    --include=base-files,base-passwd,dash,coreutils,mount,libc-bin,ceph-mon,ceph-mgr,ceph-osd,ceph-common \
    "$suite" "$tree" "deb http://deb.debian.org/debian $suite main"
cp "$tree/usr/share/base-passwd/passwd.master" "$tree/etc/passwd"
cp "$tree/usr/share/base-passwd/group.master" "$tree/etc/group"
rm -rf "${tree:?}/dev" "${tree:?}/var" "$tree/usr/share/doc" "$tree/usr/share/locale" "$tree/usr/share/man"
mkdir -p "$tree/dev" "$tree/proc" "$tree/sys" "$tree/run" "$tree/tmp" "$tree/etc/ceph" "$tree/var/lib/ceph"
chroot "$tree" /sbin/ldconfig
