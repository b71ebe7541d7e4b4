#!/bin/sh
# Checks types, lint rules, format, scripts and Perl in parallel. A failed check does not stop the others.
. "$(dirname "$0")/../lib.sh"

cd "$top"
PATH=$top/node_modules/.bin:$PATH
mkdir -p "$cache"
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT

check() {
    name=$1
    shift
    if "$@" >"$out/$name" 2>&1; then say "ok      $name"; else
        say "FAILED  $name"
        cat "$out/$name"
        touch "$out/failed"
    fi
}

check_scripts() {
    for script in plugin/*.sh plugin/*/*.sh plugin/build/base/*.sh .ci/run; do sh -n "$script" || return 1; done
    ! have shellcheck || shellcheck -x -S warning plugin/*.sh plugin/*/*.sh plugin/build/base/*.sh
}

check lint oxlint &
lint=$!
# This project includes src/.
check types tsc -p test/tsconfig.json --incremental --tsBuildInfoFile "$cache/types.json"
check page-types tsc -p src/cli/dashboard/page
check format prettier --check --log-level warn --cache --cache-strategy content --cache-location "$cache/format.json" .
check scripts check_scripts
check perl perlcritic --quiet --profile plugin/dev/perlcriticrc plugin/roles/*.pm plugin/roles/openebs-role
wait "$lint"
[ ! -e "$out/failed" ]
