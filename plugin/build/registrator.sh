#!/bin/sh
# Builds the image of the stand-alone registrator for `docker load`: build/registrator.tar.gz. It contains the plugin's program
# and Node. --import also loads it into the Docker engine of this host, as openebs/registrator.
. "$(dirname "$0")/../lib.sh"

lock_build
"$top/plugin/build/plugin.sh"

tree=$build/registrator
hash=$(hash_text "$(cat "$build/plugin.hash") $(hash_of plugin/build/base/common.sh plugin/build/base/registrator.sh plugin/build/registrator.sh)")

if [ "$(cat "$build/registrator.hash" 2>/dev/null)" != "$hash" ] || ! is_compressed "$build/registrator.tar.gz"; then
    base=$(made_in_debian plugin/build/base/registrator.sh)
    say "registrator: building $shown_build/registrator.tar.gz"
    rm -rf "$build/registrator.hash" "$tree"
    cp -a "$base" "$tree"
    mkdir -p "$tree/app"
    cp "$build/plugin/rootfs/usr/bin/node" "$tree/usr/bin/node"
    for part in dist node_modules package.json; do cp -a "$build/plugin/rootfs/app/$part" "$tree/app/$part"; done
    if is_root && [ "$(uname -s)" = Linux ]; then
        mknod -m 666 "$tree/dev/null" c 1 3
        mknod -m 666 "$tree/dev/urandom" c 1 9
        chroot "$tree" /usr/bin/node /app/dist/registrator/standalone/main.js --version >/dev/null ||
            die 'the registrator does not load in its root file system' 'see the messages above; if a program or library is missing, add it in plugin/build/base/registrator.sh'
        rm "$tree/dev/null" "$tree/dev/urandom"
    fi
    # The format of `docker save`, which includes how to start the program.
    image=$build/registrator.image
    rm -rf "$image"
    mkdir "$image"
    tar_of "$tree" >"$image/layer.tar"
    cat >"$image/config.json" <<END
{"architecture":"$architecture","os":"linux","created":"1970-01-01T00:00:00Z",
"config":{"Entrypoint":["/usr/bin/env","MALLOC_ARENA_MAX=2","/usr/bin/node","--expose-gc","--max-semi-space-size=1",
"--max-old-space-size=512","/app/dist/registrator/standalone/main.js"],"WorkingDir":"/","Labels":{"openebs.image":"registrator"}},
"rootfs":{"type":"layers","diff_ids":["sha256:$(sha256sum "$image/layer.tar" | cut -c1-64)"]}}
END
    printf '[{"Config":"config.json","RepoTags":["openebs/registrator:%s","openebs/registrator:latest"],"Layers":["layer.tar"]}]\n' \
        "$version" >"$image/manifest.json"
    tar_of "$image" | compress >"$build/registrator.tar.gz"
    rm -rf "$image"
    printf '%s\n' "$hash" >"$build/registrator.hash"
fi
check_size registrator "$tree" "$plugin_limit_mb"

if [ "${1:-}" = --import ]; then
    engine_answers || die 'the Docker engine does not answer' 'start Docker, or run on another host: docker load -i registrator.tar.gz'
    docker load --quiet --input "$build/registrator.tar.gz" >/dev/null
    say "registrator: imported as openebs/registrator:$version"
fi
