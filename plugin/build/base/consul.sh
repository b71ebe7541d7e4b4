#!/bin/sh
# Unpacks a Consul agent for tests, from the last Debian release that had a package of it.
# usage: consul.sh TREE   (as root, in Debian; see plugin/lib.sh in_debian)
#
# The checksum below ensures that the package is the one that the tests expect.
set -eu
tree=$1
version=1.8.7+dfsg1-2+b3
case $(dpkg --print-architecture) in
amd64) sum=e4e888bba104daba1d9161f49bfc52649a7e4efd45b1a7ead5bc54f2cb9c89d9 ;;
arm64) sum=7318cfa77a7ba6f71dd096e44353279de246ffc6561216ace42353685dcf8255 ;;
*) echo "error: plugin/build/base/consul.sh has no checksum of consul for $(dpkg --print-architecture)" >&2; exit 1 ;;
esac

suite=bullseye
. "$(dirname "$0")/own-apt.sh"
(cd "$work" && own_apt download "consul=$version")
package=$(ls "$work"/consul_*.deb)
echo "$sum  $package" | sha256sum --check --quiet
rm -rf "$tree"
mkdir -p "$tree"
dpkg-deb --extract "$package" "$tree"
rm -rf "${tree:?}/etc" "${tree:?}/lib" "${tree:?}/usr/share" "${tree:?}/var"
"$tree/usr/bin/consul" version
