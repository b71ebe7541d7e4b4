#!/bin/sh
# `make campaign`: runs the long tests (test/campaign/parts.ts).
# PART=NAME or PART=2/10 runs one part, REPORT=1 shows what has run.
# SINCE=COMMIT runs the parts for the changes since that commit; with DRY=1 it only names them.
. "$(dirname "$0")/../lib.sh"

cd "$top"
if [ -z "${REPORT:-}${DRY:-}" ]; then
    "$top/plugin/dev/setup.sh" campaign
    "$top/plugin/build/cli.sh"
    "$top/plugin/build/ceph.sh"
    "$top/plugin/release/archive.sh" --folder
fi
[ -x node_modules/.bin/node ] || die 'the npm packages are not installed' 'run: npm ci'
exec node_modules/.bin/node test/campaign/main.ts ${REPORT:+--report} ${SINCE:+"--since=$SINCE"} ${DRY:+--dry} ${PART:+"$PART"}
