#!/bin/sh
# Unpacks the Debian packages of the Ceph image: the client, and the daemons of a replicated pool.
# usage: ceph.sh TREE   (as root, in Debian; see plugin/lib.sh in_debian)
. "$(dirname "$0")/common.sh"

# From Debian forky, because trixie's client cannot log in to a new Ceph 20: it does not know that release's type of key.
ceph_minimum=20
suite=forky
. "$(dirname "$0")/own-apt.sh"

# The daemons get only the libraries among their dependencies. The others, such as the manager's modules, would double the download.
(cd "$work" && own_apt download ceph-base ceph-mon ceph-mgr ceph-osd)
libraries=$(for package in "$work"/ceph-mon_*.deb "$work"/ceph-mgr_*.deb "$work"/ceph-osd_*.deb; do
    dpkg-deb --field "$package" Depends
done | tr ',' '\n' | sed -n 's/^ *\(lib[^ ]*\).*/\1/p' | sort -u)

tree=$1
packages="base-files base-passwd libc-bin dash coreutils sed grep perl-base util-linux mount fuse3 qemu-utils qemu-block-extra ceph-common $libraries"
# Check-Valid-Until: a mirror's snapshot of an unreleased Debian may be outdated.
unpack_from forky "$packages" --aptopt='Acquire::Check-Valid-Until "false"' 'deb http://deb.debian.org/debian forky main'
for package in "$work"/ceph-*.deb; do
    dpkg-deb --extract "$package" "$tree"
    note_package "$package"
done

# The manager does not start without Python, and the tool `ceph` is written in it.
python=$(readlink "$tree/usr/bin/python3")
# shellcheck disable=SC2086 # one word per program
keep_programs $basic_programs perl fusermount3 qemu-storage-daemon qemu-img qemu-io ionice rbd rados \
    ceph ceph-mon ceph-mgr ceph-osd ceph-authtool ceph-bluestore-tool monmaptool python3 "$python"

(cd "$tree" && tar -cf "$work/python.tar" --exclude=test --exclude='config-3*' --exclude=pydoc_data --exclude='_test*' \
    "usr/lib/$python" usr/lib/python3/dist-packages/rados* usr/lib/python3/dist-packages/ceph_*.py \
    usr/lib/python3/dist-packages/prettytable usr/lib/python3/dist-packages/wcwidth)
remove_unused_files
tar -C "$tree" -xf "$work/python.tar"
# Where a job sees the files of its volume, and a daemon its data.
mkdir "$tree/data"
keep_modules qemu perl-base ceph rados-classes
find "$tree/$libs/qemu" -type f ! -name 'block-rbd.so' -delete
# Ceph's plugins for tools, and the classes of its object gateway.
find "$tree/$libs/ceph" -mindepth 1 -maxdepth 1 ! -name 'libceph-common.so*' ! -name erasure-code ! -name compressor -exec rm -rf {} +
rm -f "$tree/$libs"/rados-classes/libcls_rgw*
remove_unused_libraries "$tree"/usr/lib/python3*
write_package_database

with_devices
smoke perl -MIO::Socket::UNIX -MSocket -MPOSIX -MFcntl -e 1
smoke losetup --version
smoke qemu-img --version
for program in rados ceph ceph-mon ceph-mgr ceph-osd; do smoke $program --version; done
smoke python3 -B -c 'import rados, ceph_argparse, ceph_daemon'
find "$tree/usr/lib" -name __pycache__ -prune -exec rm -rf {} +
version=$(chroot "$tree" rbd --version | sed -n 's/^ceph version \([0-9]*\)\..*$/\1/p')
[ "${version:-0}" -ge "$ceph_minimum" ] || { echo "error: rbd is missing, or older than Ceph $ceph_minimum" >&2; exit 1; }
# QEMU loads modules on first use. So this tests the RBD driver with a configuration that does not exist.
out=$(chroot "$tree" qemu-storage-daemon --blockdev driver=rbd,node-name=n,pool=p,image=i,conf=/missing 2>&1) || true
case "$out" in *'error reading conf file'*) ;; *) echo "error: the RBD driver does not load: $out" >&2; exit 1 ;; esac
out=$(chroot "$tree" qemu-storage-daemon --help)
case "$out" in *type=\]fuse,*) ;; *) echo 'error: qemu-storage-daemon has no FUSE export' >&2; exit 1 ;; esac
without_devices
