#!/bin/sh
# Prints the folder with a machine for QEMU (test/support/qemu-machine.ts). Builds it on first use.
# usage: machine-folder.sh arm64 | systemd
case ${1:-} in arm64) export ARCH=arm64 ;; *) export ARCH=amd64 ;; esac
. "$(dirname "$0")/../lib.sh"

case ${1:-} in
arm64) made_in_debian plugin/build/base/arm64-machine.sh plugin/build/base/arm64-init.sh ;;
systemd) made_in_debian plugin/build/base/systemd-machine.sh ;;
*) die "machine '${1:-}' is not supported" 'use arm64 or systemd' ;;
esac
