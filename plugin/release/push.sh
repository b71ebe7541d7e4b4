#!/bin/sh
# Pushes the plugin to a registry, so that `docker plugin install` can install it from there.
# usage: push.sh HOST/NAME:TAG   (make push PLUGIN=HOST/NAME:TAG)   PLUGIN_FOLDER=DIR pushes another build
. "$(dirname "$0")/../lib.sh"

plugin=${1:-}
case $plugin in
*/*:*) ;;
*) die "'$plugin' is not the name of a plugin in a registry" 'run: make push PLUGIN=host/name:tag' ;;
esac
engine_answers || die 'the Docker engine does not answer, but is needed to push' 'start Docker, or set DOCKER_HOST'
# This script creates a plugin with that name on this engine, and removes it at the end. So it must not exist yet.
! docker plugin inspect "$plugin" >/dev/null 2>&1 ||
    die "the plugin $plugin already exists on this engine" "remove it (docker plugin rm $plugin), or push under another name"

folder=${PLUGIN_FOLDER:-$build/plugin}
[ "$folder" != "$build/plugin" ] || "$top/plugin/build/plugin.sh"
trap 'docker plugin rm -f "$plugin" >/dev/null 2>&1 || true' EXIT
say "creating $plugin (takes half a minute, because the engine compresses it)"
docker plugin create "$plugin" "$folder" >/dev/null
docker plugin push "$plugin" || die "cannot push $plugin" 'see the message above; you may have to run docker login for that registry'
say "pushed. Install it anywhere with: docker plugin install --alias openebs --grant-all-permissions $plugin"
