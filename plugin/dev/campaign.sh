#!/bin/sh
# `make campaign`: runs the long tests (test/campaign/parts.ts).
# PART=NAME or PART=2/10 runs one part, REPORT=1 shows what has run.
. "$(dirname "$0")/../lib.sh"

cd "$top"
if [ -z "${REPORT:-}" ]; then
    "$top/plugin/dev/setup.sh" campaign
    "$top/plugin/build/cli.sh"
    "$top/plugin/build/ceph.sh"
    "$top/plugin/release/archive.sh" --folder
fi
[ -x node_modules/.bin/node ] || die 'the npm packages are not installed' 'run make campaign without REPORT=1, which installs them'
exec node_modules/.bin/node test/campaign/main.ts ${REPORT:+--report} ${PART:+"$PART"}
