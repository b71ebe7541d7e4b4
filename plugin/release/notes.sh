#!/bin/sh
# Prints the notes of a release: how to install it from REGISTRY, and its section of CHANGELOG.md, with a link in place of the upgrade steps.
# Fails if the tag is not that of this version, or if the section has no date.
# usage: notes.sh TAG [CHANGELOG]
. "$(dirname "$0")/../lib.sh"

[ "${1:-}" = "v$version" ] || die "the tag '${1:-}' does not match version $version in package.json" "use the tag v$version"
notes=$(awk -v version="$version" '/^## / { wanted = $2 == version && $3 ~ /^\([0-9-]+\)$/; next } wanted' "${2:-$top/CHANGELOG.md}")
[ -n "$notes" ] || die "CHANGELOG.md has no dated section for $version" "give it the heading: ## $version ($(date +%F))"
# shellcheck disable=SC2016 # the user's shell runs uname
install='docker plugin install --alias openebs --grant-all-permissions REGISTRY/plugin:'$version'-$(uname -m)'
# shellcheck disable=SC2016 # a block of Markdown
[ -z "${REGISTRY:-}" ] || printf 'To install, on each host:\n\n```sh\n%s\n```\n' "$install" | fill_in_names
# A full address, because the notes are no page of the repository.
page=${REPOSITORY:+${GITHUB_SERVER_URL:-https://github.com}/$REPOSITORY/blob/$1/}CHANGELOG.md
printf '%s\n' "$notes" | sed "/^### Upgrade steps\$/{s|.*|Before an upgrade, read the [upgrade steps]($page#upgrade-steps).|;q;}"
