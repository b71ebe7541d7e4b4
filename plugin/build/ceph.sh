#!/bin/sh
# Builds the optional Ceph image: build/ceph/image.tar.gz and build/ceph/image.json, as image.sh does for the data plane.
# Does nothing if its inputs have not changed.
. "$(dirname "$0")/../lib.sh"

lock_build

reference=$(ceph_reference)
result=$build/ceph
tree=$build/ceph-tree

if grep -qsF "\"$reference\"" "$result/image.json" && is_compressed "$result/image.tar.gz"; then
    say "ceph: $reference is up to date"
    exit 0
fi

base=$(made_in_debian plugin/build/base/ceph.sh)
programs=$(compiled)
say "ceph: building $reference"
rm -rf "$result" "$result.new" "$tree"
cp -a "$base" "$tree"
scripts=/usr/local/lib/openebs
mkdir -p "$tree$scripts" "$result.new"
cp "$top"/plugin/roles/*.pm "$top/plugin/roles/openebs-role" "$programs"/*.so "$programs/openebs-mounter" "$programs/openebs-ceph-mon" \
    "$tree$scripts/"
chmod 755 "$tree$scripts"/*

# try_role_files: checks that this image's Perl compiles each script, and that the programs find their libraries.
try_role_files() {
    mknod -m 666 "$tree/dev/null" c 1 3
    mknod -m 666 "$tree/dev/urandom" c 1 9
    for script in "$tree$scripts"/*.pm; do
        out=$(chroot "$tree" perl -I$scripts -c "${script#"$tree"}" 2>&1) || die "${script##*/} does not compile in the Ceph client image: $out"
    done
    out=$(chroot "$tree" env CEPH_CONF=/missing $scripts/openebs-ceph-mon '{}' 2>&1) || true
    case $out in *'cannot read the configuration'*) ;; *) die "openebs-ceph-mon does not work with the image's librados: $out" ;; esac
    # shellcheck disable=SC2013 # one word per function
    for function in $(sed -n 's/^#define .* "\(_Z.*\)"$/\1/p' "$top/plugin/roles/full.c"); do
        grep -qF "$function" "$tree"/usr/lib/*/librbd.so.1 "$tree"/usr/lib/*/librados.so.2 ||
            die "the image's librbd and librados lack $function, which full.c needs"
    done
    rm "$tree/dev/null" "$tree/dev/urandom"
}

if is_root; then try_role_files; else say 'ceph: skipping the tests of scripts and programs, which need root'; fi

check_size ceph "$tree" "$ceph_limit_mb"
tar_of "$tree" >"$result.new/image.tar"
layer=$(sha256sum "$result.new/image.tar" | cut -c1-64)
compress <"$result.new/image.tar" >"$result.new/image.tar.gz"
rm "$result.new/image.tar"
printf '{"reference":"%s","layer":"%s","entrypoint":["%s"]}\n' "$reference" "$layer" "$scripts/openebs-role" >"$result.new/image.json"
mv "$result.new" "$result"
say "ceph: $shown_build/ceph/image.tar.gz, $(du -m "$result/image.tar.gz" | cut -f1) MB packed"
