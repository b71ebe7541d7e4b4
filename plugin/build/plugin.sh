#!/bin/sh
# Builds the managed plugin for `docker plugin create`: build/plugin/{rootfs/,config.json}.
# Does nothing if its inputs have not changed. If only src/ has changed, it takes seconds.
. "$(dirname "$0")/../lib.sh"

lock_build

# production_modules: prints the folder with the npm packages that the plugin needs at run time; installs them if necessary.
production_modules() {
    dir=$cache/modules-$(hash_of package.json package-lock.json plugin/build/plugin.sh | cut -c1-12)
    if [ ! -d "$dir" ]; then
        rm -rf "$cache"/modules-*
        say 'plugin: installing the npm packages for production' >&2
        mkdir -p "$dir.new"
        cp "$top/package.json" "$top/package-lock.json" "$dir.new/"
        (cd "$dir.new" && npm ci --omit=dev --omit=optional --ignore-scripts --no-audit --no-fund --silent >&2) ||
            die 'npm ci --omit=dev has failed' 'see the messages above; npm must reach its registry'
        prune_modules "$dir.new/node_modules" >&2
        bundle_zod "$dir.new/node_modules/zod/index.js" >&2
        mv "$dir.new" "$dir"
    fi
    printf '%s\n' "$dir/node_modules"
}

# With new settings, the plugin needs zod before its socket listens, and the engine does not wait long (src/main.ts).
# One file loads faster than a hundred.
bundle_zod() {
    PATH=$top/node_modules/.bin:$PATH esbuild "$1" --bundle --format=esm --minify-whitespace --log-level=warning --allow-overwrite "--outfile=$1" ||
        die 'esbuild cannot bundle zod' 'see the messages above'
}

# Removes files that are not needed at run time, among them the native part of ssh2 (*.c, *.gyp), which only connections to
# remote engines need.
prune_modules() {
    find "$1" -type f ! -iname 'licen[cs]e*' ! -iname 'notice*' \( -name '*.map' -o -name '*.ts' -o -name '*.mts' -o -name '*.cts' -o -name '*.md' \
        -o -name '*.markdown' -o -name '*.c' -o -name '*.cc' -o -name '*.h' -o -name '*.gyp' -o -name '.eslintrc*' \) -delete
    rm -rf "$1/.bin"
    # Only folders beside a package.json, because deeper ones with such a name may contain code.
    find "$1" -name package.json -type f | while IFS= read -r file; do
        for name in test tests __tests__ docs doc example examples benchmark benchmarks bench .github coverage; do
            rm -rf "${file%/*}/${name:?}"
        done
    done
    find "$1" -type d -empty -delete
}

# add_command ROOTFS: adds what the plugin copies to the host as `docker openebs` (src/app/startup/command.ts). Links stand for Node and
# its libraries, which the plugin has anyway.
add_command() {
    folder=$1/app/command
    mkdir -p "$folder/files"
    cp "$build/docker-openebs" "$folder/files/docker-openebs.cjs"
    node "$build/docker-openebs" docker-cli-plugin-metadata >"$folder/files/metadata.json"
    cp "$top/plugin/release/uninstall.sh" "$folder/"
    ln -sr "$1/usr/bin/node" "$folder/files/node"
    ln -sr "$1"/usr/lib/*-linux-gnu/ld-linux-*.so.? "$folder/files/ld.so"
    for library in libc libm libdl libpthread libstdc++ libgcc_s libatomic; do
        for file in "$1"/usr/lib/*-linux-gnu/"$library".so.?; do [ ! -e "$file" ] || ln -sr "$file" "$folder/files/${file##*/}"; done
    done
    cat "$folder/uninstall.sh" "$folder"/files/* | sha256sum | cut -c1-12 >"$folder/build-id"
}

# try_command ROOTFS: runs the command with nothing but its own files, as on a host without glibc.
try_command() {
    alone=$build/plugin.new/command
    cp -rL "$1/app/command/files" "$alone"
    chroot "$alone" /ld.so --library-path / /node /docker-openebs.cjs docker-cli-plugin-metadata >/dev/null ||
        die 'the command does not run with its own files' 'if a library is missing, add it to add_command in plugin/build/plugin.sh'
    rm -r "$alone"
}

plugin_base() { made_in_debian plugin/build/base/plugin.sh; }

rootfs=$build/plugin/rootfs

[ -e "$top/config.json" ] || die 'config.json, the description of the plugin, is missing' 'restore it: git checkout config.json'
[ -e "$top/node_modules/.package-lock.json" ] || die 'the npm packages are not installed' 'run: npm ci'

# On a new machine these take most of the time, and each uses one processor.
emulate
in_parallel image_base compiled plugin_base production_modules
"$top/plugin/build/image.sh"
"$top/plugin/build/cli.sh" script

commit=$(source_commit)
plugin_hash=$(hash_text "$(cat "$build/image.hash") $(ceph_reference) $node_version $commit $(hash_of src config.json package.json package-lock.json \
    tsconfig.json plugin/build/base/common.sh plugin/build/base/plugin.sh plugin/build/plugin.sh plugin/build/cli.sh plugin/release/uninstall.sh \
    docs/troubleshooting.md docs/recovery.md)")

if [ "$(cat "$build/plugin.hash" 2>/dev/null)" = "$plugin_hash" ] && [ -d "$rootfs" ]; then
    say "plugin: $shown_build/plugin is up to date"
    check_size plugin "$rootfs" "$plugin_limit_mb"
    exit 0
fi

base=$(plugin_base)
programs=$(compiled)
modules=$(production_modules)
node=$(linux_node)

say 'plugin: compiling src/'
rm -rf "$build/plugin.new" "$build/plugin.hash"
mkdir -p "$build/plugin.new"
cp -a "$base" "$build/plugin.new/rootfs"
app=$build/plugin.new/rootfs/app
mkdir -p "$app"
# `make check` checks the types, which takes several times as long as the translation.
(cd "$top" && node_modules/.bin/node node_modules/typescript/bin/tsc -p tsconfig.json --noCheck --sourceMap false --outDir "$app/dist") ||
    die 'src/ does not compile' 'see the messages above, or run: make check'
rm -rf "$app/dist/cli" "$app/dist/cli-main.js" "$app"/dist/services/*/cli
[ -e "$app/dist/main.js" ] || die 'src/main.ts, the entry point of the plugin, is missing'

cp "$node" "$build/plugin.new/rootfs/usr/bin/node"
cp "$programs/openebs-mounter" "$build/plugin.new/rootfs/usr/bin/"
chmod 755 "$build/plugin.new/rootfs/usr/bin/node" "$build/plugin.new/rootfs/usr/bin/openebs-mounter"
cp "$top/config.json" "$app/"
sed "1s/{/{ \"commit\": \"$commit\",/" "$top/package.json" >"$app/package.json"
cp -a "$modules" "$app/node_modules"
(cd "$app" && "$top/node_modules/.bin/node" --input-type=module -e '
    import { pluginConfigWith } from "./dist/config/config.js";
    import { loadSettings } from "./dist/services/list.js";
    console.log(JSON.stringify(pluginConfigWith(await loadSettings()), null, 2));') >"$build/plugin.new/config.json" ||
    die 'cannot add the settings of the services to config.json' 'see the messages above'
cp "$build/image.tar.gz" "$build/image.json" "$app/"
ceph_reference >"$app/ceph-image"
add_command "$build/plugin.new/rootfs"

if is_root && [ "$(uname -s)" = Linux ]; then
    new=$build/plugin.new/rootfs
    mknod -m 666 "$new/dev/null" c 1 3
    mknod -m 666 "$new/dev/urandom" c 1 9
    # These import all modules, but start nothing.
    chroot "$new" /usr/bin/node -e 'Promise.all([import("/app/dist/app/app.js"), import("/app/dist/config/config.js"),
        import("/app/dist/services/list.js").then((list) => list.loadPlugins())])
        .catch((error) => { console.error(error); process.exit(1); })' ||
        die 'the plugin does not load in its root file system' \
            'if a package is missing, prune_modules in plugin/build/plugin.sh has removed too much'
    rm "$new/dev/null" "$new/dev/urandom"
    try_command "$new"
fi

rm -rf "$build/plugin"
mv "$build/plugin.new" "$build/plugin"
check_size plugin "$rootfs" "$plugin_limit_mb"
printf '%s\n' "$plugin_hash" >"$build/plugin.hash"
say "plugin: $shown_build/plugin is ready (build $(printf %.12s "$plugin_hash"))"
