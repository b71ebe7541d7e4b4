#!/bin/sh
# Lints all code, checks its format, and checks the types of the source, but not of the tests. A failed check does not stop the others.
# usage: check.sh [--no-format]     the check of the format takes longer than all others together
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
    find plugin test docs -name '*.sh' -exec shellcheck -S warning .ci/run {} +
}

check_perl() {
    find plugin test -name '*.p[lm]' -exec perlcritic --quiet --profile plugin/dev/perlcriticrc plugin/roles/openebs-role {} +
}

check lint oxlint &
lint=$!
check types tsc -p plugin/dev/tsconfig.json --incremental --tsBuildInfoFile "$cache/types.json"
check page-types tsc -p src/cli/dashboard/page
[ "${1:-}" = --no-format ] ||
    check format prettier --check --log-level warn --cache --cache-strategy content --cache-location "$cache/format.json" .
check scripts check_scripts
check perl check_perl
wait "$lint"
[ ! -e "$out/failed" ]
