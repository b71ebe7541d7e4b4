#!/bin/sh
# Builds the command `docker openebs` in two forms: build/docker-openebs, a script for hosts with Node 20.12 or newer, and
# build/docker-openebs-static, an executable that contains Node. Replaces neither unless the script has changed.
# usage: cli.sh [script | static]     default: both
. "$(dirname "$0")/../lib.sh"

kind=${1:-both}
lock_build
mkdir -p "$build"
script=$build/docker-openebs
static=$build/docker-openebs-static
work=$build/cli

[ -e "$top/node_modules/esbuild" ] || die 'the npm packages are not installed' 'run: npm ci'
# Bundles the page of the dashboard. The command gets its files as strings (src/cli/dashboard/command.ts), and also the
# pages that it explains (src/cli/explain.ts).
build_page() {
    PATH=$top/node_modules/.bin:$PATH esbuild "script=$top/src/cli/dashboard/page/main.tsx" "style=$top/src/cli/dashboard/page/style.css" \
        --bundle --minify --target=es2022 --log-level=warning --out-extension:.js=.txt --out-extension:.css=.txt "--outdir=$work" ||
        die 'esbuild cannot bundle the page of the dashboard' 'see the messages above'
    cat >"$work/page.mjs" <<END
export { default as DASHBOARD_SCRIPT } from './script.txt';
export { default as DASHBOARD_STYLE } from './style.txt';
export { default as TROUBLESHOOTING_PAGE } from '$top/docs/troubleshooting.md';
export { default as RECOVERY_PAGE } from '$top/docs/recovery.md';
END
}

# The script is CommonJS: Node expects that of a file without a suffix, and an executable that contains Node supports nothing
# else. build/package.json is needed because the repository's package.json declares ES modules.
build_script() {
    mkdir -p "$work"
    printf '{ "type": "commonjs" }\n' >"$build/package.json"
    build_page
    # The index.ts of a service also names its parts for the plugin, which the command never loads. plugin/release/command-bundle.ts
    # leaves out the same files.
    set --
    for part in "$top"/src/services/*/plugin.ts "$top"/src/services/*/boot.ts "$top"/src/services/*/settings.ts; do
        if [ -e "$part" ]; then set -- "$@" "--external:$part"; fi
    done
    # dynamic-import=false: puts modules that are loaded later into the same file, because an executable that contains Node has
    # no import().
    PATH=$top/node_modules/.bin:$PATH esbuild "$top/src/cli-main.ts" "$@" --bundle --platform=node --target=node18 --format=cjs \
        --supported:dynamic-import=false --minify-syntax --minify-whitespace --line-limit=200 --legal-comments=none --log-level=warning "--inject:$work/page.mjs" --loader:.md=text \
        --banner:js='#!/usr/bin/env node' "--define:OPENEBS_VERSION=\"$version\"" "--define:OPENEBS_COMMIT=\"$(source_commit)\"" \
        "--outfile=$work/docker-openebs" ||
        die 'esbuild cannot bundle the command' 'see the messages above'
    chmod 755 "$work/docker-openebs"
    cmp -s "$work/docker-openebs" "$script" || mv "$work/docker-openebs" "$script"
}

# Adds the script to a copy of Node, which then runs it (Node's "single executable applications").
build_static() {
    say 'cli: building the executable that contains Node'
    sed 1d "$script" >"$work/main.js"
    # The code cache of V8 works only on the architecture on which it was created.
    if [ "$architecture" = "$native" ]; then code_cache=true; else code_cache=false; fi
    cat >"$work/sea.json" <<END
{ "main": "$work/main.js", "output": "$work/main.blob", "disableExperimentalSEAWarning": true, "useCodeCache": $code_cache }
END
    node --experimental-sea-config "$work/sea.json" >"$work/sea.log" 2>&1 || {
        cat "$work/sea.log" >&2
        die 'Node cannot prepare the script for the executable' 'see the messages above'
    }
    cp "$(linux_node)" "$work/docker-openebs-static"
    chmod 755 "$work/docker-openebs-static"
    node "$top/node_modules/postject/dist/cli.js" "$work/docker-openebs-static" NODE_SEA_BLOB "$work/main.blob" \
        --sentinel-fuse NODE_SEA_FUSE_fce680ab2cc467b6e072b8b5df1996b2 >"$work/sea.log" 2>&1 || {
        cat "$work/sea.log" >&2
        die 'postject cannot add the script to the copy of Node' 'see the messages above'
    }
    emulate
    # The prefix has the libraries for an executable of another architecture.
    QEMU_LD_PREFIX=$build/plugin/rootfs "$work/docker-openebs-static" docker-cli-plugin-metadata >/dev/null ||
        die 'the new executable does not run' "try it: $work/docker-openebs-static docker-cli-plugin-metadata"
    mv "$work/docker-openebs-static" "$static"
    printf '%s\n' "$hash" >"$work/docker-openebs-static.hash"
}

# Bundling takes less time than finding out whether one of its inputs has changed.
build_script
hash=$(hash_text "$node_version $(sha256sum <"$script") $(hash_of package-lock.json plugin/build/cli.sh)")
is_built() { [ -x "$static" ] && [ "$(cat "$work/docker-openebs-static.hash" 2>/dev/null)" = "$hash" ]; }
case $kind in
script) ;;
both | static) is_built || build_static ;;
*) die "cli.sh does not support '$kind'" 'usage: cli.sh [script | static]' ;;
esac
say "cli: ready in $shown_build/ (version $version)"
