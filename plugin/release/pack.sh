#!/bin/sh
# Packs a plugin for `docker openebs install`, in the format of a registry: {manifest.json,sha256-*}
# usage: pack.sh                  packs build/plugin into build/packed; does nothing if the plugin has not changed
#        pack.sh FOLDER TARGET    packs another plugin
. "$(dirname "$0")/../lib.sh"

folder=${1:-$build/plugin}
packed=${2:-$build/packed}

# describe_ceph_client: if the Ceph client of this plugin is built, notes its name and checksum, by which the installer accepts it.
describe_ceph_client() {
    grep -qsF "\"$(cat "$folder/rootfs/app/ceph-image" 2>/dev/null)\"" "$build/ceph/image.json" || return 0
    sed "s/^{/{\"file\":\"$ceph_file\",/" "$build/ceph/image.json" >"$packed/ceph-image.json"
}

# The other file is the small configuration.
layer_file() { find "$packed" -name 'sha256-*' -size +1M; }

if [ $# = 0 ]; then
    lock_build
    "$top/plugin/build/plugin.sh"
    hash=$(hash_text "$(cat "$build/plugin.hash") $(hash_of plugin/release/pack.sh)")
    if [ "$(cat "$packed.hash" 2>/dev/null)" = "$hash" ] && is_compressed "$(layer_file)"; then describe_ceph_client; exit 0; fi
    say "plugin: packing $shown_build/packed"
fi
rm -rf "$packed" "$packed.hash" "$packed.new"
mkdir -p "$packed.new"
cd "$packed.new"

# keep FILE: renames the file to its checksum, and prints its digest and size as JSON.
keep() {
    sum=$(sha256sum "$1" | cut -c1-64)
    mv "$1" "sha256-$sum"
    printf '"digest":"sha256:%s","size":%s' "$sum" "$(wc -c <"sha256-$sum")"
}

tar_of "$folder/rootfs" >layer.tar
diff_id=$(sha256sum layer.tar | cut -c1-64)
compress <layer.tar >layer.tar.gz
rm layer.tar
layer=$(keep layer.tar.gz)
node -e '
    const config = JSON.parse(require("node:fs").readFileSync(process.argv[1], "utf8"));
    const rootfs = { type: "layers", diff_ids: [`sha256:${process.argv[2]}`] };
    process.stdout.write(JSON.stringify({ ...config, rootfs }));' "$folder/config.json" "$diff_id" >config.json
config=$(keep config.json)
# The same media types as in the manifest that `docker plugin push` writes (Docker image manifest, schema 2).
manifest=application/vnd.docker.distribution.manifest.v2+json
cat >manifest.json <<END
{"schemaVersion":2,"mediaType":"$manifest",
"config":{"mediaType":"application/vnd.docker.plugin.v1+json",$config},
"layers":[{"mediaType":"application/vnd.docker.image.rootfs.diff.tar.gzip",$layer}]}
END
mv "$packed.new" "$packed"
describe_ceph_client
[ $# != 0 ] || printf '%s\n' "$hash" >"$packed.hash"
