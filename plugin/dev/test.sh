#!/bin/sh
# `make test`: installs what is missing, builds and tests. If a part fails, the tests that do not need it still run. The last
# line is "N passed, N failed". ONLY=WORD runs only the test files with the word in their names.
. "$(dirname "$0")/../lib.sh"

cd "$top"
reports=$build/reports
rm -rf "$reports"
mkdir -p "$reports"
export FAST_GZIP=1

# part NAME COMMAND...: runs a part, and notes its duration and exit code. The summary needs the exit code, because some parts
# write no report.
part() {
    name=$1
    shift
    step "$name"
    code=0
    began=$(date +%s)
    "$@" || code=$?
    printf '%s\n' "$code" >"$reports/$name.code"
    printf '%s\n' "$(($(date +%s) - began))" >"$reports/$name.seconds"
    return "$code"
}

# run_tests NAME ARGS...: runs vitest and writes the report NAME.json. ARGS select projects (test/vitest.config.ts) and files.
run_tests() {
    report=$reports/$1.json
    shift
    TEST_COSTS=$reports/costs node node_modules/vitest/vitest.mjs run --config test/vitest.config.ts \
        --reporter=default --reporter=json --outputFile.json="$report" "$@"
}

# Builds what any end-to-end test needs. Those of `make test` need only the packed plugin, which `make up` has built already.
build_all() {
    plugin/build/cli.sh && plugin/release/archive.sh --folder
}

part set-up "$top/plugin/dev/setup.sh" test || exit 1
PATH=$top/node_modules/.bin:$PATH
if [ -n "${ONLY:-}" ]; then
    found=$(find test -name '*.test.ts' -path "test/*$ONLY*")
    [ -n "$found" ] || die "no test file has '$ONLY' in its name" 'list the test files: ls test/*/'
    case $found in *test/quick/* | *test/campaign/*) part build build_all || { node test/summary.ts "$reports"; exit 1; } ;; esac
    part tests run_tests tests --project '!bench' --project '!soak' "$ONLY" || true
else
    # The tests often wait, and the checks and the build use that time.
    part check nice -n 19 plugin/dev/check.sh --no-format >"$reports/check.log" 2>&1 &
    checking=$!
    part build plugin/release/pack.sh >"$reports/build.log" 2>&1 &
    building=$!
    # One pool of workers runs all tests, in the order of test/longest-first.ts. Those that need the build wait for it.
    export TEST_BUILD_CODE="$reports/build.code"
    part tests run_tests tests --project unit --project contract --project integration --project quick || true
    wait "$building" || true
    cat "$reports/build.log"
    wait "$checking" || true
    cat "$reports/check.log"
fi
step summary
node test/summary.ts "$reports"
