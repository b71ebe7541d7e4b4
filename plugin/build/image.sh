#!/bin/sh
# Builds the data-plane image: build/image.tar.gz (a root file system for `docker import`) and build/image.json
# (reference, SHA-256 of the uncompressed tar, entry point). Does nothing if its inputs have not changed.
. "$(dirname "$0")/../lib.sh"

lock_build

# Without the README: a new hash makes each host replace its containers.
role_files=$(cd "$top" && find plugin/roles -type f ! -name README.md)
# shellcheck disable=SC2086 # one word per file: no name contains a space
image_hash=$(hash_of plugin/build/base/common.sh plugin/build/base/image.sh plugin/build/base/own-apt.sh plugin/build/base/compile.sh \
    plugin/build/image.sh $role_files)
reference=openebs/dataplane:$(printf %.12s "$image_hash")
entry_point=/usr/local/lib/openebs/openebs-role
tree=$build/image

if [ "$(cat "$build/image.hash" 2>/dev/null)" = "$image_hash" ] && [ -e "$build/image.tar.gz" ]; then
    say "image: $reference is up to date"
    check_size image "$tree" "$image_limit_mb"
    exit 0
fi

[ -e "$top/plugin/roles/openebs-role" ] || die 'plugin/roles/openebs-role, the entry point of the image, is missing' \
    'restore it: git checkout plugin/roles/openebs-role'
base=$(image_base)
libraries=$(compiled)
say "image: building $reference"
rm -rf "$build/image.hash" "$tree.new"
cp -a "$base" "$tree.new"
scripts=$tree.new/usr/local/lib/openebs
mkdir -p "$scripts"
cp "$top"/plugin/roles/*.pm "$top/plugin/roles/openebs-role" "$scripts/"
cp "$libraries"/*.so "$libraries/openebs-mounter" "$libraries/openebs-gate" "$scripts/"
chmod 755 "$scripts"/*

# try_role_files: checks that the image's Perl compiles each script, and that each library loads into its program.
try_role_files() {
    mknod -m 666 "$tree.new/dev/null" c 1 3
    for script in "$scripts"/*.pm "$scripts/openebs-role"; do
        name=/usr/local/lib/openebs/${script##*/}
        out=$(chroot "$tree.new" perl -I/usr/local/lib/openebs -c "$name" 2>&1) ||
            die "$name does not compile in the image: $out"
    done
    for pair in trim:qemu-storage-daemon reconnect:qemu-storage-daemon login:qemu-storage-daemon space:tgtd writer:tgtd portal:tgtd; do
        library=libopenebs-${pair%:*}.so
        out=$(chroot "$tree.new" env LD_PRELOAD="/usr/local/lib/openebs/$library" "${pair#*:}" --version 2>&1) ||
            die "$library does not work with the image's ${pair#*:}: $out"
        case $out in *'cannot be preloaded'*) die "$library does not load: $out" ;; esac
    done
    rm "$tree.new/dev/null"
}

if is_root; then try_role_files; else say 'image: skipping the tests of scripts and libraries, which need root'; fi

rm -rf "$tree"
mv "$tree.new" "$tree"
check_size image "$tree" "$image_limit_mb"
tar_of "$tree" | gzip -n -6 >"$build/image.tar.gz"
layer=$(gzip -dc "$build/image.tar.gz" | sha256sum | cut -c1-64)
printf '{"reference":"%s","layer":"%s","entrypoint":["%s"]}\n' "$reference" "$layer" "$entry_point" >"$build/image.json"
printf '%s\n' "$image_hash" >"$build/image.hash"
say "image: $shown_build/image.tar.gz, $(du -m "$build/image.tar.gz" | cut -f1) MB packed"
