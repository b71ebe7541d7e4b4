#!/bin/sh
# `make down`: removes the plugin, its containers and images, and those of a failed demonstration. Also stops the Docker engine if
# `make up` started it. Volumes and records stay on disk, and the next `make up` uses them again.
# PURGE=1 also removes all volumes and everything below /var/lib/openebs.
. "$(dirname "$0")/../lib.sh"
. "$(dirname "$0")/engine.sh"

purge=${PURGE:+--purge}
# Before the data is removed, an engine must remove the containers that use it: otherwise they start again with the engine.
if [ -n "$purge" ] && [ -e "$state_dir" ] && have dockerd; then ensure_engine; fi
! engine_answers || remove_demo
# shellcheck disable=SC2086 # none or one word
"$top/plugin/release/uninstall.sh" $purge
stop_engine
rm -rf "$up_dir"
if [ -z "$purge" ] && [ -e "$state_dir" ]; then
    say "done. Volumes and data stay in $state_dir; make down PURGE=1 removes them"
else
    say 'done.'
fi
