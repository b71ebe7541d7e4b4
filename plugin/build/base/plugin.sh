#!/bin/sh
# Unpacks the Debian packages of the plugin's root file system: the programs that the plugin runs, and the libraries of Node.
# usage: plugin.sh TREE   (as root, in Debian; see plugin/lib.sh in_debian)
. "$(dirname "$0")/common.sh"

unpack "$1" base-files base-passwd libc-bin dash coreutils sed grep util-linux mount e2fsprogs xfsprogs \
    iproute2 iputils-ping libstdc++6 ca-certificates

# fsck.ext4 and mkfs.ext4 are links to e2fsck and mke2fs; fsck.xfs is a script.
# shellcheck disable=SC2086 # one word per program
keep_programs $basic_programs mkfs mkfs.ext4 mkfs.xfs mke2fs fsck fsck.ext4 fsck.xfs e2fsck \
    tune2fs chattr dumpe2fs resize2fs debugfs xfs_repair xfs_db xfs_io xfs_growfs xfs_admin xfs_info xfs_spaceman \
    nsenter ip ss ping

remove_unused_files_except_certificates
keep_modules
# For Node, which the build copies into the tree later.
runtime_libraries="$runtime_libraries libstdc++.so libatomic.so libdl.so libpthread.so librt.so"
remove_unused_libraries
write_package_database

# Mount points for config.json and the Docker engine.
mkdir -p "$tree/run/docker/plugins" "$tree/mnt/openebs" "$tree/host/var/lib" "$tree/host/run" "$tree/host/dev"

with_devices
for program in mke2fs mkfs.xfs e2fsck xfs_repair; do smoke $program -V; done
for program in mount umount losetup blkid findmnt nsenter; do smoke $program --version; done
for program in ip ss ping; do smoke $program -V; done
without_devices
