#!/bin/sh
# Shows that the rest of the project does not depend on a service. In a temporary copy, it deletes the folders of the service
# and its line in the list, checks the types, and runs the unit tests.
# usage: without-service.sh NAME [types]     types: only checks the types
. "$(dirname "$0")/../lib.sh"

name=${1:-}
[ -f "$top/src/services/$name/index.ts" ] || die "there is no service '$name'" 'usage: without-service.sh NAME [types]'

copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
(cd "$top" && git ls-files -z --cached --others --exclude-standard | tar -cf - --null --ignore-failed-read -T -) | tar -xf - -C "$copy"
ln -s "$top/node_modules" "$copy/node_modules"
cd "$copy"
PATH=$top/node_modules/.bin:$PATH

rm -rf "src/services/$name" test/*/services/"$name" "test/campaign/$name"
sed -i "\\#import('./$name/index.js')#d" src/services/list.ts

step "types without $name"
tsc -p plugin/dev/tsconfig.json
tsc -p src/cli/dashboard/page
[ "${2:-}" != types ] || exit 0

step "unit tests without $name"
# The documentation still describes the service, and its test would say so.
vitest run --config test/vitest.config.ts --project unit --exclude test/unit/docs.test.ts
