#!/bin/sh
# Builds the release archive, which contains everything that a host with Docker needs: build/openebs-VERSION-linux-ARCH.tar.gz
# The optional Ceph client is a second file: build/openebs-ceph-VERSION-linux-ARCH.image
# The lists of the bundled packages are build/openebs-PART-VERSION-linux-ARCH.cdx.json
# usage: archive.sh [--folder]     --folder: builds only the folder build/release/, without the archive, the Ceph client and the lists
. "$(dirname "$0")/../lib.sh"

[ "${1:-}" = --folder ] || "$top/plugin/build/ceph.sh"
"$top/plugin/release/pack.sh"
"$top/plugin/build/registrator.sh"
"$top/plugin/build/cli.sh" static

name=openebs-$version-linux-$architecture
release=$build/release
folder=$release/$name
hash=$(hash_text "$(cat "$build/packed.hash" "$build/registrator.hash" "$build/cli/docker-openebs-static.hash")" \
    "$(wc -c <"$build/registrator.tar.gz") $(cat "$build/packed/manifest.json")" "$(cat "$build/packed/ceph-image.json" 2>/dev/null)" "${REGISTRY:-} ${REPOSITORY:-}" "$(hash_of README.md CHANGELOG.md LICENSE docs plugin/release)")

make_folder() {
    rm -rf "$release" "$release.hash"
    mkdir -p "$folder"

    cp "$top/plugin/release/install.sh" "$top/plugin/release/uninstall.sh" "$top/CHANGELOG.md" "$top/LICENSE" "$folder/"
    # The archive has no source code. So this removes the README's section for developers, whose links would be broken.
    sed '/^## Develop/,/^License:/{/^License:/!d;}' "$top/README.md" >"$folder/README.md"
    cp -r "$top/docs" "$folder/docs"
    rm -r "$folder/docs/decisions"
    for page in "$folder/README.md" "$folder"/docs/*.md; do
        fill_in_names <"$page" >"$page.new"
        mv "$page.new" "$page"
    done
    cp "$build/docker-openebs-static" "$folder/docker-openebs"
    cp -r "$build/packed" "$folder/plugin"
    cp "$build/registrator.tar.gz" "$folder/openebs-registrator.tar.gz"

    # Licences of the Debian and npm packages in the plugin and in the image.
    for tree in plugin/rootfs image; do
        target=$folder/licenses/${tree%%/*}
        mkdir -p "$target"
        (cd "$build/$tree" && find usr/share/doc usr/share/common-licenses app/node_modules \
            \( -name copyright -o -path '*common-licenses/*' -o -iname 'licen[cs]e*' -o -iname 'notice*' \) -type f 2>/dev/null) |
            tar -C "$build/$tree" -cf - -T - | tar -C "$target" -xf -
    done
    cp "$top"/node_modules/node-linux-*/LICENSE "$folder/licenses/node.txt"
    for package in commander preact uplot; do cp "$top/node_modules/$package/LICENSE" "$folder/licenses/$package.txt"; done

    (cd "$folder" && find . -type f ! -name SHA256SUMS | LC_ALL=C sort | xargs -d '\n' sha256sum >SHA256SUMS)
    printf '%s\n' "$hash" >"$release.hash"
}

[ "$(cat "$release.hash" 2>/dev/null)" = "$hash" ] || make_folder
say "release: $shown_build/release/$name is ready"
[ "${1:-}" != --folder ] || exit 0
tar -C "$release" -czf "$build/$name.tar.gz" "$name"
(cd "$build" && sha256sum "$name.tar.gz" >"$name.tar.gz.sha256")
say "release: $shown_build/$name.tar.gz, $(du -m "$build/$name.tar.gz" | cut -f1) MB"
cp "$build/ceph/image.tar.gz" "$build/$ceph_file"
(cd "$build" && sha256sum "$ceph_file" >"$ceph_file.sha256")
say "release: $shown_build/$ceph_file, $(du -m "$build/$ceph_file" | cut -f1) MB"
for part in plugin registrator ceph; do
    sbom=openebs-$part-$version-linux-$architecture.cdx.json
    node "$top/plugin/release/sbom.ts" "$part" "$build" >"$build/$sbom"
    say "release: $shown_build/$sbom"
done
